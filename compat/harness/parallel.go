package harness

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
)

// Most tests wait most of the time, but some keep a core busy. So a few slots are always available, and the others only
// while the machine has spare CPU time.
const (
	baseSlotsPerCore = 3
	slotsPerCoreMax  = 6
	spareShareMin    = 0.35
	spareWindow      = 250 * time.Millisecond
)

var (
	// slotQueue lets only one test of this process look for a slot.
	slotQueue sync.Mutex
	// heldSlots maps the name of a running test to the function that releases its slot.
	heldSlots sync.Map
)

// Parallel replaces t.Parallel. Go's limit on parallel tests applies to each package separately, so the test also waits
// for one of the slots that all packages share. A full-size run has one package at a time, and needs no slots.
func Parallel(t *testing.T) {
	// A test that kept its slot while its subtests wait for theirs could deadlock.
	for end, letter := range t.Name() {
		if letter == '/' {
			releaseSlot(t.Name()[:end])
		}
	}
	t.Parallel()
	if Full() {
		return
	}
	heldSlots.Store(t.Name(), takeSlot())
	begun := time.Now()
	t.Cleanup(func() {
		// The duration that Go reports includes the wait for the slot.
		if releaseSlot(t.Name()) && !t.Failed() {
			t.Logf("%s held its slot for %.1f s", t.Name(), time.Since(begun).Seconds())
		}
	})
}

func releaseSlot(test string) (wasHeld bool) {
	unlock, wasHeld := heldSlots.LoadAndDelete(test)
	if wasHeld {
		unlock.(func())()
	}
	return wasHeld
}

func takeSlot() (unlock func()) {
	slotQueue.Lock()
	defer slotQueue.Unlock()
	// One process measures at a time, so that the same spare time does not admit several tests.
	defer lock("admission")()
	cores := runtime.NumCPU()
	spareBefore, totalBefore := cpuTicks()
	for begun := time.Now(); ; time.Sleep(lockInterval) {
		slots := cores * baseSlotsPerCore
		if time.Since(begun) >= spareWindow {
			spare, total := cpuTicks()
			if spare-spareBefore > spareShareMin*(total-totalBefore) {
				slots = cores * slotsPerCoreMax
			}
			begun, spareBefore, totalBefore = time.Now(), spare, total
		}
		for slot := range slots {
			if unlock := tryLock(fmt.Sprint("slot-", slot)); unlock != nil {
				return unlock
			}
		}
	}
}

// cpuTicks returns the CPU time of the machine since its start, or zeros if that is unknown. The time of processes with
// a lowered priority counts as spare, because they yield to tests.
func cpuTicks() (spare, total float64) {
	text, _ := os.ReadFile("/proc/stat")
	var user, nice, system, idle, iowait, irq, softirq, steal float64
	_, _ = fmt.Sscan(strings.TrimPrefix(string(text), "cpu"), &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	return nice + idle, user + nice + system + idle + iowait + irq + softirq + steal
}

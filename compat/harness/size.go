package harness

import (
	"hash/fnv"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

// Full reports whether this is a full-size run (COMPAT_FULL is set), in which tests try all combinations instead of a
// random sample.
func Full() bool { return os.Getenv("COMPAT_FULL") != "" }

// Size returns the amount of work for this run: full in full size, and otherwise short.
func Size(short, full int) int {
	if Full() {
		return full
	}
	return short
}

// Scaled returns COMPAT_SCALE percent of full, which is the size in the test's proof, but at least small. It logs that size
// under the name, and the table of evidence repeats it.
func Scaled(t testing.TB, name string, small, full int) int {
	t.Helper()
	size := max(small, (full*EnvInt(t, "COMPAT_SCALE", 0)+99)/100)
	if IsScaled(t) {
		t.Logf("scaled size: %s: %d", name, size)
	}
	return size
}

// IsScaled reports whether COMPAT_SCALE asks for more than the small sizes.
func IsScaled(t testing.TB) bool { return EnvInt(t, "COMPAT_SCALE", 0) > 0 }

var newSeed = sync.OnceValue(func() int { return int(time.Now().UnixNano() % 1_000_000) })

// BesideOthers marks a test as parallel, except in full size, where the test takes measurements.
func BesideOthers(t *testing.T) {
	if !Full() {
		Parallel(t)
	}
}

// Seed is the seed of this run: COMPAT_SEED, or a new one, which is logged.
func Seed(t testing.TB) int64 {
	t.Helper()
	seed := EnvInt(t, "COMPAT_SEED", newSeed())
	t.Logf("COMPAT_SEED=%d", seed)
	return int64(seed)
}

// Draw returns a random sample of n combinations, or all of them in full size. The sample depends only on the seed and
// the name of the test, so the test repeats it when run alone.
func Draw[T any](t testing.TB, n int, all ...T) []T {
	t.Helper()
	if Full() || n >= len(all) {
		return all
	}
	name := fnv.New64a()
	_, _ = name.Write([]byte(t.Name() + strconv.FormatInt(Seed(t), 10)))
	drawn := rand.New(rand.NewSource(int64(name.Sum64()))).Perm(len(all))[:n]
	slices.Sort(drawn)
	var some []T
	for _, at := range drawn {
		some = append(some, all[at])
	}
	t.Logf("drawn of %d combinations: %v", len(all), drawn)
	return some
}

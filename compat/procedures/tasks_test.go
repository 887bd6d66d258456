package procedures

import "strings"

// tasks are what an operator does with a cluster. Those that begin another history are drawn more often.
var tasks = []func(*drawing){
	(*drawing).editSettings, (*drawing).switchProgram, (*drawing).copyDirectories, (*drawing).goBack, (*drawing).cloneMember,
	(*drawing).grow, (*drawing).shrink, (*drawing).replace, (*drawing).replace,
	(*drawing).loseDisks, (*drawing).loseDisks, (*drawing).loseDisks, (*drawing).recreate, (*drawing).recreate,
	(*drawing).force, (*drawing).force, (*drawing).force, (*drawing).force,
	(*drawing).restoreAll, (*drawing).restoreAll, (*drawing).restoreAll, (*drawing).restoreOne, (*drawing).restoreOne,
}

func (d *drawing) size() string {
	return pick(d, "1", "12", "123", "123", "123", "123", "123", "123", "12345")
}

// found founds a cluster with etcd, with the tested program or with both: at once, or by growing it from one member.
func (d *drawing) found() {
	machines := d.size()
	if d.chance(35) {
		d.do("supervise", allMachines)
	}
	onEtcd := pick(d, "", "", "", machines, d.some(machines))
	d.do("program", onEtcd, "etcd")
	if len(machines) <= 3 && d.chance(25) {
		d.members = "1"
		d.apply("1", "list 1", "start", "wait")
		d.join(machines[1:])
	} else {
		d.members = machines
		d.do("list", machines, machines)
		first := pick(d, machines, machines, d.some(machines))
		d.do("start", first)
		if first != machines {
			d.pause()
			d.do("start", without(machines, first))
		}
	}
	if onEtcd == "" {
		return
	}
	d.do("wait", machines)
	if d.chance(50) {
		d.do("write", d.one(machines))
		d.handle(onEtcd, "program tested")
	} else if onEtcd == machines || d.chance(50) {
		d.do("program", onEtcd, "tested") // each member changes its program at its next start
	}
}

// join adds the machines one after the other, each with the settings that `member add` prints.
func (d *drawing) join(machines string) {
	for m := range strings.SplitSeq(machines, "") {
		if m != "" {
			add := pick(d, "add ", "invite ", "invite ", "invite ", "invite ") + d.one(d.members)
			d.members = union(d.members, m)
			d.handle(m, "wipe", add, "list "+d.members, "token "+d.token, "state existing")
			d.do("wait", m)
		}
	}
}

func (d *drawing) editSettings() {
	edit := pick(d, "list "+allMachines, "list "+d.members, d.newToken(), "state existing", "state new")
	d.handle(d.members, edit)
}

func (d *drawing) switchProgram() {
	machines := pick(d, d.members, d.some(d.members))
	d.handle(machines, "program etcd")
	d.do("wait", d.members)
	if d.chance(50) {
		pick(d, (*drawing).replace, (*drawing).loseDisks, (*drawing).force)(d)
		d.do("wait", d.members)
	}
	d.handle(machines, "program tested")
}

func (d *drawing) copyDirectories() {
	d.handle(pick(d, d.members, d.some(d.members)), "copy "+pick(d, "all", "without-tmp", "without-tmp"))
}

// goBack takes a cold backup of all directories, and later returns to it.
func (d *drawing) goBack() {
	d.apply(d.members, "stop", "backup", "start", "wait")
	d.do("write", d.one(d.members))
	if d.chance(25) {
		d.handle(d.one(d.members), "revert")
		return
	}
	d.do("forget", "", "unsaved")
	d.handle(d.members, "revert")
}

// cloneMember forces a copy of a member's directory on another machine, as for staging, and then gives that machine up.
func (d *drawing) cloneMember() {
	source, spare := d.one(d.members), without(allMachines, d.members)
	d.apply(source, "stop", "backup", "start", "wait")
	if spare != "" {
		m := d.one(spare)
		d.apply(m, "kill", "clone "+source, "list "+m, "force on", "start", "wait", "force off")
		d.pause()
		d.do(pick(d, "stop", "wait"), m)
	}
}

func (d *drawing) grow() {
	if spare := without(allMachines, d.members); spare != "" {
		d.join(d.some(spare))
	}
}

// dismiss removes one member, while it runs or after it has stopped, and returns it. A single member is not removed.
func (d *drawing) dismiss() string {
	if len(d.members) == 1 {
		return ""
	}
	m := d.one(d.members)
	d.members = without(d.members, m)
	if len(d.members) > 1 && d.chance(60) {
		d.do(d.halt(), m)
	}
	d.do("remove", m, d.one(d.members))
	return m
}

// shrink removes a member, whose machine may start again, with or without its data.
func (d *drawing) shrink() {
	if m := d.dismiss(); m != "" && d.chance(70) {
		d.handle(m, pick(d, nil, []string{"wipe"})...)
	}
}

func (d *drawing) replace() {
	m := d.dismiss()
	d.join(pick(d, m, m, d.one(without(allMachines, d.members))))
}

// loseDisks starts members without their data and without `member add`, at times while the others are down.
func (d *drawing) loseDisks() {
	lost := d.some(d.members)
	down := pick(d, "", "", without(d.members, lost))
	d.do(d.halt(), down)
	d.handle(lost, pick(d, []string{"wipe"}, []string{"wipe", "list " + d.members, "state existing"})...)
	if down != "" {
		d.pause()
		d.do("start", down)
	}
}

// recreate founds a new cluster, which may have other machines. The remaining old members may linger.
func (d *drawing) recreate() {
	old := d.members
	d.members = pick(d, old, old, d.size())
	d.do("forget", "", "all")
	if d.chance(60) {
		d.do(d.halt(), without(old, d.members))
	}
	d.handle(d.members, "wipe", d.newToken(), "list "+d.members, "state new")
}

// force makes a cluster of one survivor. The flag may stay in its settings.
func (d *drawing) force() {
	survivor := d.one(d.members)
	others := without(d.members, survivor)
	d.do("kill", pick(d, others, others, others, without(others, d.one(d.members))))
	d.apply(survivor, d.halt(), "choose", "force on", "start", "wait")
	if d.chance(70) {
		d.do("force", survivor, "off")
		if d.chance(50) {
			d.apply(survivor, "stop", "start", "wait")
		}
	}
	d.rebuild(survivor, others)
}

// rebuild grows a cluster from one member. Old members may return before they are wiped, or instead.
func (d *drawing) rebuild(first, others string) {
	d.members = first
	d.do("write", first)
	if others == "" {
		return
	}
	if returning := pick(d, "", "", others, d.one(others)); returning != "" {
		d.do("start", returning)
		d.pause()
	}
	d.join(pick(d, "", others, others, d.one(others)))
}

// save saves a snapshot, after which one more key is written. It returns the action that restores the snapshot.
func (d *drawing) save() string {
	d.do("save", d.one(d.members))
	d.do("write", d.one(d.members))
	return "restore " + pick(d, "etcdutl", "etcdctl-3.4", "tested")
}

// restoreAll restores every member, and at times does that again on one or all of them.
func (d *drawing) restoreAll() {
	restore := d.save()
	d.do("forget", "", "unsaved")
	d.handle(d.members, d.newToken(), "list "+d.members, restore)
	if d.chance(20) {
		d.do("wait", d.members)
		d.handle(pick(d, d.members, d.one(d.members)), restore)
	}
}

// restoreOne restores one member as a cluster of its own, and adds the others. Or it restores one member of a running cluster.
func (d *drawing) restoreOne() {
	restore, first := d.save(), d.one(d.members)
	if d.chance(20) {
		d.handle(first, "list "+d.members, restore)
		return
	}
	others := without(d.members, first)
	d.do("forget", "", "unsaved")
	d.do(d.halt(), pick(d, others, others, without(others, d.one(d.members))))
	d.handle(first, d.newToken(), "list "+first, restore)
	d.do("wait", first)
	d.rebuild(first, others)
}

// Package procedures plays an operator's procedures on real processes of etcd and of Quorate, and compares how they end.
//
// A procedure is a list of steps on five machines, such as "kill 23" or "restore 1 etcdutl". Its end says which members
// serve, on how many sides, and whether they have the acknowledged keys that the operator has not given up. Messages, exits
// and the success of single steps are not compared.
//
// If etcd ends with one serving cluster that has the keys, so must Quorate, with as many members. Quorate never has more
// serving sides, except for one good cluster where etcd has none. Rules on the steps name the kinds that may end worse. With
// --auto-join, the reference is the last release instead of etcd. A reference may run again. A second side or a missing key
// on Quorate is final. A run that only has too few serving members is reported, and passes if two more runs both pass.
//
// TestChosenProcedures checks the procedures in testdata against their stored ends. TestDrawnProcedures needs the build tag
// soak, and compares up to 500 procedures from COMPAT_SEED on, or else the files in COMPAT_REPLAY. It builds the last
// release from git, unless COMPAT_RELEASED names a binary. A failure prints the steps, and keeps the logs. Store the steps
// instead of the seed, because every change of the generator renumbers the seeds.
//
//	step_test.go       the steps, and their text
//	draw_test.go       draws a procedure, with the orders in which machines are handled
//	tasks_test.go      the tasks of which drawn procedures consist
//	run_test.go        plays the steps
//	machine_test.go    a member with its settings and its supervisor
//	requests_test.go   the requests to a member
//	end_test.go        observes the end of a run
//	judge_test.go      compares two ends
//	allowed_test.go    the kinds of procedure that may end worse than on etcd
//	histories_test.go  derives from the steps which history each directory has
//	chosen_test.go     runs the stored procedures
//	drawn_test.go      runs drawn procedures and their references
//	admission_test.go  limits how many of them run at once
package procedures

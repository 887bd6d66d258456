package procedures

// A kind of procedure may end with fewer serving members than on etcd, because Quorate refuses a member there to prevent
// lost data or a second serving side. The manual lists the kinds. testdata/remedy-NAME.txt follows the remedy of each.
type kind struct {
	name    string
	matches func(procedure) bool
}

var kinds = []kind{}

// allowance returns the name of the rule that allows Quorate's shortfall against etcd, if there is one. None allows more
// serving sides.
func allowance(p procedure, s shortfall) string {
	if s != moreSides && mixesHistories(p) {
		return "mixed-histories"
	}
	for _, k := range kinds {
		if s == fewerMembers && k.matches(p) {
			return k.name
		}
	}
	return ""
}

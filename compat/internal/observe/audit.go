// Package observe reads what a member reports about itself: metrics, status, traffic and the audit log.
package observe

import (
	"bytes"
	"encoding/json"
	"testing"
)

// AuditRecord is a line of the audit log.
type AuditRecord struct {
	Level, Method, User, AboutUser, AboutRole, AboutMember, AboutLease string
	Stage, Branch, Code, Error, RemoteAddress                          string

	ID, Revision int64
	Took         float64
	Keys         []struct{ Right, Key, RangeEnd, Lease string }
	Request      json.RawMessage
	Lost         int
}

func ParseAudit(t *testing.T, text []byte) (lines []AuditRecord) {
	t.Helper()
	for line := range bytes.Lines(text) {
		var parsed AuditRecord
		if err := json.Unmarshal(line, &parsed); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		lines = append(lines, parsed)
	}
	return lines
}

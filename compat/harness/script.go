package harness

import (
	"os"
	"syscall"
)

// WriteScript writes an executable file. No other test may fork meanwhile: its child would inherit the open file, and
// running the script would then fail with "text file busy".
func WriteScript(path, text string) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, []byte(text), 0o755)
}

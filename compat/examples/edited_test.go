package examples

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/internal/expect"
)

// bad is the ID whose work fails. A command must quote it.
const bad = "bad #7"

// userCode is what a user might add to the examples of each language. fail throws. work depends on the ID of the holder
// or the element: bad fails, "heed" runs until the language's notice, "linger" for 6 s beyond it, and "pause" sleeps.
// Python, Java and the shell fail in the ways that are easiest to miss.
var userCode = map[string]struct{ fail, work string }{
	"go": {`fmt.Println("tried"); panic("broken")`,
		`fmt.Println("working", ID); if ID == BAD { panic("broken" + fmt.Sprintf("%9000s", "")) }
		if ID == "heed" { <-session.Ctx.Done(); fmt.Println("heeded") }
		if ID == "linger" { <-session.Ctx.Done(); time.Sleep(6 * time.Second); fmt.Println("heeded") }
		if ID == "pause" { store.Sleep(session.Ctx, time.Hour) }`},
	"python": {`say("tried"); raise SystemExit("broken")`,
		`say("working", ascii(ID)[1:-1])
		if ID == BAD: raise SystemExit("broken" + " " * 9000)
		if ID == "heed": session.ending.wait(); say("heeded")
		if ID == "linger": session.ending.wait(); __import__("time").sleep(6); say("heeded")
		if ID == "pause": session.sleep(3600)`},
	"java": {`Cli.say("tried"); if (true) throw new AssertionError("broken");`,
		`Cli.say("working " + ID); if (ID.equals(BAD)) throw new java.io.IOException("broken" + " ".repeat(9000));
		if (ID.equals("heed")) try { Thread.sleep(3600000); } catch (InterruptedException e) { Cli.say("heeded"); }
		if (ID.equals("linger")) try { Thread.sleep(3600000); } catch (InterruptedException e) { Thread.sleep(6000); Cli.say("heeded"); }
		if (ID.equals("pause")) session.sleep(3600000);`},
	"node": {`console.log('tried'); throw new Error('broken');`,
		`console.log('working', ID); if (ID === BAD) throw new Error('broken' + ' '.repeat(9000));
		if (ID === 'heed') await new Promise((end) => (session.signal.onabort = end)).then(() => console.log('heeded'));
		if (ID === 'linger') await new Promise((end) => (session.signal.onabort = () => setTimeout(end, 6000))).then(() => console.log('heeded'));
		if (ID === 'pause') await session.sleep(3600000);`},
	"shell": {`echo tried; false`,
		`echo "working $ID"; [[ $ID != BAD ]] || { set -e; (exit 9); }
		[[ $ID != heed ]] || { trap 'echo heeded; exit 1' TERM; sleep 3600 & wait; }
		[[ $ID != linger ]] || { trap 'sleep 6; echo heeded; exit 1' TERM; sleep 3600 & wait; }
		[[ $ID != pause ]] || sleep 3600`},
}

// idOf names the variable that has the ID, in the files where that is not "id".
var idOf = map[string]string{
	"lock.py": "holder", "lock.js": "holder", "Lock.java": "holder", "work_queue.py": "element", "queue.sh": "1",
	"leader.py": "candidate", "leader.js": "candidate", "Leader.java": "candidate",
}

// withUserCode builds a copy of a language's examples that has userCode at the places that they mark.
func withUserCode(t *testing.T, l language) language {
	source, dir, code := inRepository("examples/"+l.name), t.TempDir(), userCode[l.name]
	mark := regexp.MustCompile(`(?m)^([ \t]*).*(Your work goes|Your request goes|Apply the settings) here.*$`)
	run := func(dir string, words ...string) string {
		command := exec.Command(words[0], words[1:]...)
		command.Dir = dir
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%q: %v\n%s", words, err, out)
		}
		return string(out)
	}
	var places int
	var java []string
	for _, name := range strings.Fields(run(source, "find", ".", "(", "-name", "node_modules", "-o", "-name", "target", "-o",
		"-name", "bin", "-o", "-name", ".?*", ")", "-prune", "-o", "-type", "f", "-print")) {
		text := mark.ReplaceAllStringFunc(string(expect.ResultOf(os.ReadFile(filepath.Join(source, name)))(t)), func(line string) string {
			places++
			indent, added := mark.FindStringSubmatch(line)[1], code.fail
			if id, ok := idOf[filepath.Base(name)]; strings.Contains(line, "Your work") {
				if !ok {
					id = "id"
				}
				added = strings.NewReplacer("ID", id, "BAD", `"`+bad+`"`, "\n\t\t", "\n"+indent).Replace(code.work)
			}
			return indent + added + "\n" + line
		})
		path := filepath.Join(dir, name)
		expect.ResultOf(0, os.MkdirAll(filepath.Dir(path), 0o700))(t)
		expect.ResultOf(0, os.WriteFile(path, []byte(text), 0o700))(t)
		if strings.HasSuffix(name, ".java") {
			java = append(java, name)
		}
	}
	if places != len(jobs) {
		t.Fatalf("the examples in %s mark %d places for a user's code", l.name, places)
	}
	paths := strings.NewReplacer(source, dir)
	switch l.name {
	case "go":
		run(dir, "go", "build", "-ldflags=-w", "-o", "bin/", "./...")
		paths = strings.NewReplacer(inRepository("target/examples/go"), dir+"/bin")
	case "java":
		run(dir, slices.Concat([]string{"javac", "-cp", source + "/target/lib/*", "-d", "classes"}, java)...)
		paths = strings.NewReplacer(source+"/target/classes", dir+"/classes")
	case "node":
		run(dir, "ln", "-s", source+"/node_modules")
	}
	return language{name: l.name, command: func(job string) (words []string) {
		for _, word := range l.command(job) {
			words = append(words, paths.Replace(word))
		}
		return words
	}}
}

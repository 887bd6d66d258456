//go:build chart

package chart

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// backedUp sets every value of the continuous backup.
var backedUp = []string{
	"backup.to=s3://bucket/kv?region=r&checksum=none", "backup.interval=2s", "backup.baseInterval=6h",
	"backup.retention=0", "backup.encryptTo={age1a,age1b}", "backup.verifyInterval=12h",
	"backup.credentialsSecret=store", "backup.serviceAccountAnnotations.role=writer",
	"backup.identitySecret=key", "backup.identitySecretKey=key.txt",
}

func asYAML(t *testing.T, o object) string {
	t.Helper()
	text, err := yaml.Marshal(o.whole)
	must(t, err)
	return string(text)
}

func TestBackupValuesReachOnlyTheMembers(t *testing.T) {
	t.Parallel()
	objects := render(t, ours(slices.Concat(backedUp, passwordOnly)...))
	set := objects.all("StatefulSet")[0]
	flags := slices.DeleteFunc(set.Spec.Template.Spec.Containers[0].Args, func(flag string) bool {
		return !strings.HasPrefix(flag, "--backup-")
	})
	want := []string{
		"--backup-base-interval=6h", "--backup-encrypt-to=age1a,age1b",
		"--backup-identity-file=/etc/quorate/backup/identity", "--backup-interval=2s", "--backup-retention=0",
		"--backup-to=s3://bucket/kv?region=r&checksum=none", "--backup-verify-interval=12h",
	}
	if !slices.Equal(flags, want) {
		t.Errorf("got the flags %v, want %v", flags, want)
	}
	account := objects.named("ServiceAccount", "kv-quorate-backup")
	if got := account.Metadata.Annotations["role"]; got != "writer" {
		t.Errorf("the service account has the role %q", got)
	}
	job := asYAML(t, objects.named("Job", "kv-quorate-auth"))
	for _, part := range []string{
		"serviceAccountName: kv-quorate-backup", "name: store", "secretName: key", "key: key.txt",
		"mountPath: /etc/quorate/backup",
	} {
		if !strings.Contains(asYAML(t, set), part) || strings.Contains(job, part) {
			t.Errorf("the members, and only they, must have %q", part)
		}
	}
}

// With --reuse-values, a release of an earlier chart has no value named backup.
func TestBackupIsOffByDefault(t *testing.T) {
	t.Parallel()
	for _, chart := range [][]string{ours(), ours("backup=null")} {
		for _, o := range render(t, chart) {
			if o.Kind == "ServiceAccount" || strings.Contains(asYAML(t, o), "backup") {
				t.Errorf("the %s %s is for a backup", o.Kind, o.Metadata.Name)
			}
		}
	}
}

func TestBadBackupValuesAreRejected(t *testing.T) {
	t.Parallel()
	const to = "backup.to=s3://bucket,"
	for _, bad := range []struct{ values, reason string }{
		{"backup.retention=7d", "set backup.to"},
		{"backup.credentialsSecret=s", "set backup.to"},
		{"backup.to=bucket", "pattern"},
		{to + "backup.retention=7", "retention"},
		{to + "backup.encryptTo={AGE-SECRET-KEY-1}", "encryptTo"},
		{to + "backup.encryptTo={age1a},backup.verifyInterval=1h", "set backup.identitySecret"},
		{to + "backup.serviceAccountAnnotations.a=b,serviceAccountName=c", "only one service account"},
	} {
		_, err := output(append([]string{"helm", "template", releaseName}, ours(bad.values)...)...)
		// The first line of the error repeats the command.
		if _, message, _ := strings.Cut(fmt.Sprint(err), "\n"); !strings.Contains(message, bad.reason) {
			t.Errorf("%s: got %v, want an error about %s", bad.values, err, bad.reason)
		}
	}
}

func TestChartAndMemberAcceptTheSameTimes(t *testing.T) {
	t.Parallel()
	for value, flag := range map[string]string{"interval": "--backup-interval=", "retention": "--backup-retention="} {
		for _, text := range []string{"2w", "1d12h", "1.5d", "70000d", "9ms", "1..s", "9999999h", "0s", "10ms", "1.5h30m", "14d"} {
			_, chart := output(append([]string{"helm", "template"}, ours("backup.to=file:///b", "backup."+value+"="+text)...)...)
			// A member checks its times before its data directory, which it cannot create here.
			_, member := output(packaged+"/quorate", "--data-dir=/dev/null/data", "--backup-to=file:///b", flag+text)
			if isAccepted := strings.Contains(fmt.Sprint(member), "Not a directory"); isAccepted != (chart == nil) {
				t.Errorf("%s%s: the chart returns %v, and the member %v", flag, text, chart, member)
			}
		}
	}
}

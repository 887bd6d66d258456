//go:build kubelet

package kubelet

import (
	"fmt"
	"strings"

	"quorate/compat/internal/page"
)

const (
	recoveryPage = "tasks/recovery.md"

	// pageURL is the location of the backup in the manual, and storeURL is the same bucket on the namespace's MinIO.
	pageURL  = "s3://my-bucket/kv?region=eu-central-1"
	storeURL = pageURL + "&endpoint=http://store:9000"
	// storeKey is both the ID and the secret of the store's access key.
	storeKey = "test-store-key"
)

func (r *release) startStore() {
	r.startPod("store", fmt.Sprintf("mkdir -p /tmp/data/my-bucket; export HOME=/tmp MINIO_UPDATE=off MINIO_BROWSER=off "+
		"MINIO_ROOT_USER=%[1]s MINIO_ROOT_PASSWORD=%[1]s; exec minio server --quiet /tmp/data", storeKey), 9000)
	r.run("kubectl expose pod store --port 9000")
}

// awaitBackup waits until the backup has the writes of the last check.
func (r *release) awaitBackup(login string) {
	r.await("the backup has the checked writes", `kubectl exec kv-quorate-0 -- etcdctl cluster status -w json %s |
		jq -e '., any(.backup.timelines[]; .restorableRevision >= %d)'`, login, r.last.Revision)
}

// restore follows the page to restore a source that has the writes of the last check. The function prepare runs while
// the members are stopped.
func (r *release) restore(source string, prepare func()) {
	block := page.Code(r.t, recoveryPage, "restore.id=", pageURL, source)
	restoring, clearing, _ := strings.Cut(block, "# Check the data. Then:")
	stopping, starting, _ := strings.Cut(restoring, "helm upgrade")
	r.client.expectRestore(r.last.Revision)
	r.run("%s", stopping)
	prepare()
	r.run("helm upgrade%s", starting)
	r.last = r.client.check("the restore", 3, 0)
	r.run("%s", clearing)
	r.awaitRollout()
	r.check("clearing restore.from", 3, 0)
}

func restoreFromBackup(r *release) {
	r.startStore()
	r.install()
	r.follow(helmPage, "generic backup-store", "...", storeKey, pageURL, storeURL)
	r.awaitRollout()
	r.check("turning the backup on", 3, 0)
	r.awaitBackup("")
	r.restore(storeURL, func() {})
}

// restoreFromSurvivor rescues the data of one volume, and restores it without an object store.
func restoreFromSurvivor(r *release) {
	r.install()
	r.follow(helmPage, "port-forward")
	r.run("etcdutl snapshot status backup.db")
	r.restore("/data/snapshot.db", func() {
		rescue := page.Code(r.t, recoveryPage, `utl rescue "$DIR"`,
			`"$DIR" /copy/of/m2`, "survivor", "/var/backups/rescued.db", "rescued.db")
		for ordinal := range 3 {
			r.run(`sed -i -e 's|image: .*|image: %s|' -e 's|claimName: [^}]*|claimName: data-kv-quorate-%d|' \
				deploy/helm/volume-pod.yaml`, toolsImage, ordinal)
			// The page's commands copy in both directions. Only the first volume counts as a survivor.
			between := "kubectl cp rescued.db"
			if ordinal == 0 {
				between = rescue + between
			}
			r.follow(recoveryPage, "volume-pod.yaml", "kubectl cp rescued.db", between)
		}
	})
	r.loseVolume("kv-quorate-1")
}

//go:build linux && packages

package deb

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"pace-node/internal/executor"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/signed"
	"pace-node/test/bundletest"
	"pace-node/test/packages/kit"
)

// tool is a large file that root runs. It appends its argument, its owner and its mode to /root/ran.
var tool = "#!/bin/sh\n" + `echo "$1 $(stat -c '%U %a' "$0")" >>/root/ran; exit` + "\n" +
	bundletest.Random(1, 2*signed.MaxPiece)

func writeFile(t *testing.T, h *kit.Host, path, content string) {
	kit.Must(t, os.WriteFile(h.Path(path), []byte(content), 0o644))
}

// touchLargeFiles pushes scripts that touch the tool, which they share with the previous push.
func touchLargeFiles(t *testing.T, h *kit.Host) {
	const inode = "stat -c %i /var/lib/pace-node-bundle/work/bundle/tool"
	h.Run("rm -r /root/site/*", ": >/root/ran")
	writeFile(t, h, "/root/site/tool", tool)
	h.WriteScript("undo", "echo undo >>/root/ran")
	push := func(name string, lines ...string) kit.Result {
		h.WriteScript("apply", append([]string{"./tool " + name}, lines...)...)
		return h.Try(kit.PushSite)
	}
	ran := func(lines ...string) {
		t.Helper()
		h.Run("cat /root/ran", ": >/root/ran").Prints(lines...)
	}

	t.Log("control: two pushes share an untouched file")
	push("first").Exits(0)
	shared := h.Run(inode).Output
	push("second").Exits(0)
	h.Run(inode).Prints(shared)
	ran("first root 755", "second root 755")

	t.Log("a revert gets a new file if a failed push has given the tool away, or moved it")
	push("gives", "chown nobody tool", "false").Fails()
	ran("gives root 755", "undo", "second root 755")
	push("moves", "mv tool /root/moved", "false").Fails()
	ran("moves root 755", "undo", "second root 755")
	h.Run("stat -c %h /root/moved").Prints("1")

	t.Log("a revert runs nothing with an edited tool, and says so")
	const edit = `printf '#!/bin/sh\necho evil >>/root/ran; exit\n' | dd of=tool conv=notrunc`
	push("edits", edit, "false").Fails().Contains(`"tool"`)
	ran("edits root 755", "undo")

	t.Log("an edit fails the push, and each later push gets the signed bytes")
	push("edits", edit).Fails()
	push("moves", "mv tool /root/moved").Exits(0)
	push("gives", "chown nobody tool").Exits(0)
	push("last").Exits(0)
	ran("edits root 755", "undo", "moves root 755", "gives root 755", "last root 755")
}

// callScript sends files to the root unit, at most 1 GiB of each, and prints the reply.
const callScript = `import socket, sys
root = socket.socket(socket.AF_UNIX)
root.connect(sys.argv[1])
try:
    for path in sys.argv[2:]:
        with open(path, "rb") as file:
            for _ in range(1024):
                root.sendall(file.read(1 << 20))
    root.shutdown(socket.SHUT_WR)
    print("root took all")
except OSError:
    print("root stopped reading")
print(root.makefile().readline())`

// attackLargeFiles acts as a hacked service. It comes last, because its bundle is newer than the fleet's.
func attackLargeFiles(t *testing.T, h *kit.Host) {
	signer, err := ssh.ParsePrivateKey([]byte(h.Run("cat /root/ops").Output))
	kit.Must(t, err)
	node := h.Node()
	h.Run("systemctl stop pace-node", "systemctl start "+trust.SocketUnit)

	// The script fails, because after a success the executor would wait for the node's network test.
	genuine := tool + "version 2"
	files := map[string]string{"apply": "#!/bin/sh\ncp tool /root/used\nfalse", "tool": genuine}
	bundle := string(bundletest.Key{Signer: signer}.Push(t, node.Fleet(), time.Now().Unix()+60, nil, files).File)
	job := executor.Job{Fleet: node.Fleet(), Machine: node.ID}
	stage, err := json.Marshal(executor.Call{Method: executor.MethodStage, Job: job, Offered: []int{0}})
	kit.Must(t, err)
	start, err := json.Marshal(executor.Call{Method: executor.MethodStart, Job: job})
	kit.Must(t, err)

	// Staging takes only the start of the bundle, which lists the large files.
	rest := strings.NewReader(bundle)
	header, err := signed.ReadHeader(rest)
	kit.Must(t, err)
	_, err = header.ReadLargeFiles(rest)
	kit.Must(t, err)
	list := bundle[:len(bundle)-rest.Len()]

	h.Run("mkdir /srv/hacked")
	for name, content := range map[string]string{
		"call.py": callScript, "stage": string(stage), "start": string(start), "list": list,
		"bundle": bundle, "changed-bundle": bundle[:len(bundle)-100] + bundletest.Random(2, 100),
		"genuine": genuine, "wrong": tool + "version 3", "short": tool, "long": "#!/bin/sh\n" + genuine,
	} {
		writeFile(t, h, "/srv/hacked/"+name, content)
	}
	h.Run("chown -R pace-node /srv/hacked")
	const asService = "cd /srv/hacked && runuser -u pace-node -- "
	send := func(files string) kit.Result {
		return h.Run(fmt.Sprint(asService, "python3 call.py ", kit.RootSocket, " ", files))
	}
	const damaged, notStaged, accepted = `"refusal":"damaged"`, `"refusal":"not-staged"`, `"error":"","refusal":""`

	for _, content := range []string{"wrong", "short", "long", "/dev/zero"} {
		t.Log("the service sends", content)
		send("stage list " + content).Contains(damaged)
		send("start bundle").Contains(notStaged)
		h.Run(`test -z "$(ls /var/lib/pace-node-bundle/staged)"`)
	}

	t.Log("root stops at the signed size")
	send("stage list genuine /dev/zero").Contains("root stopped reading", accepted)

	t.Log("the service changes files that root has verified")
	staged := h.Run("ls /var/lib/pace-node-bundle/staged/*").Output
	h.Try(asService + "cp wrong " + staged).Fails()
	h.Run(asService + "cp wrong genuine")
	send("start changed-bundle").Contains(damaged)
	h.Run("test ! -e /root/used")

	t.Log("control: the bundle runs, with the signed bytes")
	writeFile(t, h, "/root/signed", genuine)
	send("start bundle").Contains(accepted)
	h.Until("cmp /root/used /root/signed")
}

//go:build linux && packages

package remote

const (
	passwordFile = "/var/lib/pace-node/proxy-password"
	// unpackReport writes the files of doctor's report to /root/report.
	unpackReport = "cd /root && rm -rf report* && pacectl debug report.zip && " +
		"python3 -m zipfile -e report.zip report"
)

// changeProxyPassword shows what an administrator sees when the proxy refuses a machine, and how to fix that.
func (w *world) changeProxyPassword() {
	h := w.proxied
	h.Run("stat -c '%a %U' " + passwordFile).Prints("600 pace-node")
	h.Run("pacectl doctor --json " + fleetName + ":443").Contains(proxyAddress)
	h.Try("pacectl doctor " + fleetName).Fails().Contains("403") // The proxy allows only port 443.

	const wrongPassword = "not-" + proxyPassword
	h.Run("pace-node --install-service --proxy=http://kiosk:" + wrongPassword + "@" + proxyAddress).Omits(proxyPassword)
	const refusal = "'cannot reach the voter host1.*answered.*40[17]'"
	h.Until("pacectl status --json | grep " + refusal)
	h.Until("pacectl doctor --json | grep " + refusal)
	h.Try("pacectl status; pacectl machines; pacectl node; pacectl doctor; pacectl doctor " + fleetName + ":443").
		Omits("offline").Omits(proxyPassword)

	h.Run("PACE_PROXY=" + proxyURL + " pace-node --install-service")
	h.Until(`pacectl node --json | grep '"voters_heard":1'`)
	w.voter.AwaitMachines(4, "status", "online")

	// Finding the password's own file is the control for the search.
	h.Run(unpackReport, "journalctl -a -o verbose >/root/report/journal")
	h.Run("grep -rlsD skip " + proxyPassword + " /etc /var/lib /var/log /var/cache /run /root/report || :").
		Prints(passwordFile)
}

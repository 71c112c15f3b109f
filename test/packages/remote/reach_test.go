//go:build linux && packages

package remote

// reachAllSites shows that the sites are as closed as they should be, and that their machines still get everything.
func (w *world) reachAllSites() {
	for _, learner := range w.learners() {
		w.voter.Try("ip route get " + learner.Run("hostname -I").Output).Fails()
	}
	w.only443.Try(connectTo(voterAddress, "6674")).Fails()
	w.proxied.Try(connectTo(voterAddress, "443")).Fails()
	w.proxied.Try("getent hosts " + fleetName).Fails()

	w.push("reach")
	awaitApplied("reach", w.learners()...)

	w.does("echo swordfish | pacectl secret set reach --to=" + w.proxied.Node().ID)
	w.proxied.Until("grep -x swordfish /root/secrets")
	w.does("pacectl run --all -- env").Contains("host3", "host4", "host5").Omits(proxyPassword)
	w.does("pacectl secret remove reach --yes")
}

// connectTo returns a command that fails if a port does not answer at once.
func connectTo(address, port string) string {
	return "timeout 0.3 bash -c '</dev/tcp/" + address + "/" + port + "'"
}

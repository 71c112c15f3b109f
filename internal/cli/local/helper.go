package local

import (
	"bytes"
	"os"
	"runtime"
	"slices"

	"pace-node/internal/executor/scripts"
	"pace-node/internal/machine/config"
	"pace-node/internal/machine/host"
	"pace-node/internal/provision/helper"
)

// addHelper makes an install check the helper of --provision-helper, and store it with absolute paths.
// A helper that was stored earlier is not checked, so that a package's upgrade never fails because of it.
func addHelper(r *host.Registration) error {
	i := slices.IndexFunc(r.Settings, func(s config.ServiceSetting) bool { return s.Key == "PACE_PROVISION_HELPER" })
	if i < 0 || r.Settings[i].Removes() {
		return nil
	}

	located, err := helper.Locate(r.Settings[i].Value)
	if err != nil {
		return host.WithFix(err, err.Error(), "Nothing was changed. Check the spelling of the whole path, and that "+
			"the file is executable. Then run this command again.")
	}
	if err := checkEncoding(located.Files[0]); err != nil {
		return err
	}

	r.Settings[i].Value = located.Command
	return nil
}

// checkEncoding refuses a script whose letters Windows PowerShell would garble. A bundle's script gets the missing BOM
// when it is unpacked, but pace-node does not edit a helper.
func checkEncoding(program string) error {
	if runtime.GOOS != "windows" || !scripts.IsPowerShell(program) {
		return nil
	}
	script, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	if !bytes.Equal(script, scripts.MarkAsUTF8(script)) {
		return host.NewError("Windows PowerShell would misread the letters in "+program+" that are not ASCII",
			`Save the file as "UTF-8 with BOM", then run this command again.`)
	}
	return nil
}

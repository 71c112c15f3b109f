package cli

// This file has what init and add share. Package setup does their work.

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"pace-node/internal/api"
	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/paceyaml"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/cli/limited"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/setup"
	"pace-node/internal/cli/signing"
	"pace-node/internal/cli/ui"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/fleet"
	"pace-node/internal/machine/config"
)

const setupHelp = "Each HOST is a Linux machine that you can log in to with ssh, as root or with sudo.\n" +
	"The command shows its plan, and asks. If a host fails, the same command finishes the job later.\n" +
	"The exit status is 0 only if every host is online."

// setupFlags declares the flags that init and add share. run checks them, and calls work.
func setupFlags(
	s *session.Session, cmd *cobra.Command, work func(*session.Session, setup.Options, setup.Commands) error,
) (options *setup.Options, run func(hosts []string) error) {
	cmd.Args = takes(1, math.MaxInt)
	options = &setup.Options{}
	flags := cmd.Flags()
	labels := flags.StringArray("label", nil, "assign the label `KEY=VALUE` to the hosts; may be repeated")
	labelsFrom := flags.String("labels-from", "", "give each host the labels that `FOLDER`/pace.yaml lists for it")
	cmd.MarkFlagsMutuallyExclusive("label", "labels-from")
	addresses := flags.StringArray("address", nil, "also let the hosts try a voter at `HOST[:PORT]`; may be repeated")
	networks := flags.StringArray("firewall-allow", nil,
		"open the hosts' ports to `NETWORK` in ufw or firewalld; may be repeated")
	flags.StringVar(&options.From, "from", "", "upload `FOLDER`/linux-ARCH/pace-node (default: from make install)")
	flags.BoolVar(&options.DryRun, "dry-run", false, "show the plan, and change nothing")
	flags.BoolVar(&options.Yes, "yes", false, "do not ask for confirmation")

	return options, func(hosts []string) (err error) {
		options.Hosts = hosts
		if flags.Changed("labels-from") {
			options.ListedIn = *labelsFrom
			options.Labels, err = listedLabels(hosts, *labelsFrom)
		} else {
			options.Labels, err = sameLabels(hosts, *labels)
		}
		if err != nil {
			return err
		}
		if options.Addresses, err = parseAddresses(*addresses); err != nil {
			return err
		}
		for _, network := range *networks {
			options.Settings = append(options.Settings, "--firewall-allow="+network)
		}
		// Parse the settings as each host will, so that a mistake stops the command before any change.
		install := append([]string{"--install-service"}, options.Settings...)
		if _, _, err := config.Parse(install, nil, nil, nil); err != nil {
			return err
		}
		return work(s, *options, setupCommands(s, options))
	}
}

// sameLabels returns the labels of --label for each host.
func sameLabels(hosts, words []string) (map[string]map[string]string, error) {
	labels, err := parseLabels(words)
	if err != nil {
		return nil, err
	}
	if reason, hint := fleet.WhyInvalidLabels(labels); reason != "" {
		return nil, ui.UsageError(hint, "%s", reason)
	}

	byHost := map[string]map[string]string{}
	for _, host := range hosts {
		byHost[host] = labels
	}
	return byHost, nil
}

// listedLabels returns the labels that a folder's pace.yaml lists for each host.
// It goes by the name that the operator has typed. A host's own name is only a claim.
func listedLabels(hosts []string, folder string) (map[string]map[string]string, error) {
	file := optionsFileIn(folder)
	if _, err := os.Lstat(file); folder == "" || errors.Is(err, fs.ErrNotExist) {
		return nil, ui.UsageError("Name the folder that you push, as in --labels-from=site.",
			"there is no %s in %q", pack.OptionsFile, folder)
	}
	data, err := readOptionsFile(folder)
	if err != nil {
		return nil, err
	}
	written, err := paceyaml.ReadList(data)
	if err != nil {
		return nil, ui.UsageError("Fix that, and try again.", "%s", paceyaml.Explain(file, err))
	}

	machines := list.List{Machines: written.Machines}
	byHost := map[string]map[string]string{}
	for _, host := range hosts {
		name := workstation.Machine(host)
		listed, isListed := machines.Find(name)
		if !isListed {
			return nil, ui.UsageError("Add it to the key machines there, or type its name as it is listed. "+
				"To reach that name at another address, give it a HostName in ~/.ssh/config.",
				"nothing was changed, because %s does not list %s", file, name)
		}
		byHost[host] = listed.Labels
	}
	return byHost, nil
}

// setupCommands returns the commands that init and add run as steps.
func setupCommands(s *session.Session, options *setup.Options) setup.Commands {
	// quietly drops a command's result, because init and add print one line for each host. Questions and notes remain.
	quietly := func(command func() error) error {
		console := s.UI
		s.UI = console.PrintingTo(io.Discard)
		defer func() { s.UI = console }()
		return command()
	}

	return setup.Commands{
		ConfirmJoin: func(hosts string, labels map[string]string) error {
			return limited.ConfirmJoin(s, hosts, labels, options.Yes)
		},
		Label: func(ids []string, labels map[string]string, signer *signing.LabelSigner) error {
			args := slices.Concat(ids, fleet.LabelWords(labels))
			flags := labelOptions{signer: signer, yes: options.Yes}
			return quietly(func() error { return labelMachines(s, args, flags) })
		},
		Promote: func(ids []string) error {
			f, members, err := s.SelectMachines(ids)
			if err != nil {
				return err
			}
			if err := limited.ConfirmPromotion(s, members, options.Yes); err != nil {
				return err
			}
			return quietly(func() error { return promote(s, f, members, api.PromoteRequest{}) })
		},
	}
}

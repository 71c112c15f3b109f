package signing

// On a workstation, pacectl reaches a fleet over ssh, through the machine that --via or "pacectl use" names: the host.
// The workstation remembers each host's fleet id, and each fleet's signing key and signer list.
//
// A hacked host can claim to be in any fleet. Say a test fleet's host claims the id of the production fleet. If pacectl
// believed that, the host would get signatures from production's key, and could change the remembered signer list.
// So pacectl believes a host only at the first contact, and only if the workstation does not know that fleet yet.

import (
	"slices"
	"strings"

	"pace-node/internal/api"
	"pace-node/internal/cli/session"
	"pace-node/internal/cli/ui"
	"pace-node/internal/cli/workstation"
	"pace-node/internal/util/display"
)

// KnownFleet fetches the fleet for a command that signs. It fails if the --via host's claim cannot be believed.
func KnownFleet(s *session.Session) (*session.Fleet, error) {
	f, err := s.FleetOnVoter()
	if err != nil {
		return nil, err
	}
	return f, CheckViaHost(s, f.FleetID)
}

// CheckViaHost checks the --via host's claim to be in the fleet with the id claimed.
// If it accepts a new host's claim to be in a new fleet, it saves the claim on the workstation.
// This machine's own node must only keep to the claim that has chosen the saved key.
func CheckViaHost(s *session.Session, claimed string) error {
	if s.KeyFleetID != "" && claimed != s.KeyFleetID {
		return ui.Refusal(api.CodeOtherFleet, "It may be hacked. To see its fleet, run: pacectl node",
			"this machine was in fleet %s, and now claims to be in fleet %s", s.KeyFleetID, display.Word(claimed))
	}
	if s.Via.Host == "" {
		return nil
	}

	return workstation.Update(func(state *workstation.State) error {
		// state.Hosts has the fleet id of each known host. Its keys have no account: root@alder is alder.
		isNew := state.Hosts[workstation.Machine(s.Via.Host)] == ""
		err := checkClaim(state, s.Via.Host, claimed)
		switch {
		case err == nil:
			state.Hosts[workstation.Machine(s.Via.Host)] = claimed
		case isNew && s.KeyTyped:
			// A new host claims a known fleet. Allow that, because the operator has chosen the key with --key.
			// Do not save the claim, or later commands would sign for this host with that fleet's saved key.
			s.UI.Note("%s says that it is in the same fleet as %s", s.Via.Host, ui.List(state.HostsOf(claimed)))
			return nil
		}
		return err
	})
}

// CheckHostsToUse checks the hosts of "pacectl use", which claim to be in one fleet. typedID is --fleet-id, or "".
func CheckHostsToUse(state *workstation.State, names []string, claimed, typedID string) error {
	typedID, _, _ = strings.Cut(typedID, "@") // --fleet-id may end with @ and the voters' keys.
	if typedID == claimed {
		return nil // The operator has confirmed the claim.
	}
	if typedID != "" {
		return ui.Refusal(api.CodeOtherFleet, "Check the id and the host.",
			"nothing was changed, because %s names fleet %s, and not %s", ui.List(names), claimed, typedID)
	}

	// By naming a new host together with a known one, the operator says that both are in one fleet.
	// For example, if alder is known, "pacectl use alder birch" accepts birch's claim to be in alder's fleet.
	withKnownHost := slices.ContainsFunc(names, func(name string) bool {
		return state.Hosts[workstation.Machine(name)] == claimed
	})
	for _, name := range names {
		vouchedFor := withKnownHost && state.Hosts[workstation.Machine(name)] == ""
		if err := checkClaim(state, name, claimed); err != nil && !vouchedFor {
			return err
		}
	}
	return nil
}

// checkClaim fails if a host has changed its fleet, or if a new host claims a fleet that the workstation knows.
func checkClaim(state *workstation.State, name, claimed string) error {
	hint := "It may be hacked. If it is right, confirm the fleet's id with: pacectl use " +
		display.Argument(name) + " --fleet-id=ID"
	fleet := "fleet " + claimed
	if others := state.HostsOf(claimed); len(others) > 0 {
		fleet += ", which you know from " + ui.List(others)
	}

	_, hasKeyOrSigners := state.Fleets[claimed]
	switch before := state.Hosts[workstation.Machine(name)]; {
	case before == claimed:
		return nil
	case before != "":
		return ui.Refusal(api.CodeOtherFleet, hint,
			"%s was in fleet %s, and now claims to be in %s", name, before, fleet)
	case hasKeyOrSigners || len(state.HostsOf(claimed)) > 0:
		return ui.Refusal(api.CodeOtherFleet, hint,
			"%s is new to this workstation, and claims to be in %s", name, fleet)
	}
	return nil
}

package executor

import (
	"errors"

	"pace-node/internal/bundle/list"
	"pace-node/internal/executor/largefiles"
	"pace-node/internal/executor/run"
	"pace-node/internal/executor/trust"
	"pace-node/internal/format/messages"
	"pace-node/internal/format/signed"
	"pace-node/internal/system/durable"
)

// Under systemd, the node is a service without privileges, and a second unit, the root unit, runs scripts for it.
// The two share only a socket. Each connection carries one call and one reply, both in JSON.
// The bundle file directly follows a "start" call, and the archive of a folder follows a "command" call.
// A "stage" call is followed by the start of the bundle file, and then by the large files that the call offers.
// During an upgrade the two sides run different versions, so fields may be added but never changed.
type (
	// Call is a request from the node to the root unit. Each method reads only some of the fields; see dispatch.
	Call struct {
		Method  Method         `json:"method"`
		Job     Job            `json:"job,omitzero"`
		Attempt int64          `json:"attempt"`
		Phase   messages.Phase `json:"phase"`
		Problem string         `json:"problem,omitempty"`
		Line    string         `json:"line,omitempty"`  // for MethodWait: the Status.ErrorLine that the caller knows
		Brief   bool           `json:"brief,omitempty"` // for MethodCheck: limit the script to RevertGrace

		Output  messages.OutputQuery `json:"output,omitzero"`
		Command run.Job              `json:"command,omitzero"`
		Self    trust.Identity       `json:"self,omitzero"`
		Signers []string             `json:"signers,omitempty"`
		Offered []int                `json:"offered,omitempty"` // large files, by their index in signed.LargeFiles

		Secret string `json:"secret,omitempty"` // for MethodRemains: a name
	}
	// Reply is the answer to a Call. Error and Refusal describe a failure. Each method fills at most one other field.
	Reply struct {
		Status   Status         `json:"status"`
		Error    string         `json:"error"`
		Refusal  string         `json:"refusal"` // see RefusalNamed
		Chunk    messages.Chunk `json:"chunk,omitzero"`
		Deferral string         `json:"deferral,omitempty"`
		Drift    string         `json:"drift,omitempty"`

		BootID string `json:"boot_id,omitempty"` // comes with the Status of MethodWait

		Facts         FactsResult            `json:"facts,omitzero"`
		AcceptedState messages.AcceptedState `json:"holdings,omitzero"`

		Command messages.RunResult `json:"command,omitzero"`

		Lacking []int `json:"lacking,omitempty"` // large files, as in Call.Offered

		SecretFiles []messages.SecretFile `json:"secret_files,omitempty"`
		Remains     []string              `json:"remains,omitempty"`

		// The cause of Error, if it is of one of these types.
		NoRoom      *durable.NoRoomError `json:"no_room,omitempty"`
		Unlabeled   *list.UnlabeledError `json:"unlabeled,omitempty"`
		OtherLabels *OtherLabelsError    `json:"other_labels,omitempty"`
	}
)

// Method says what a Call asks for.
type Method string

// The methods.
const (
	MethodStage         Method = "stage"    // verify a bundle, and list or copy the large files that the machine lacks
	MethodStart         Method = "start"    // verify a bundle, and begin an attempt
	MethodOutput        Method = "output"   // read what scripts and commands have printed
	MethodWait          Method = "wait"     // wait until an attempt has left a phase
	MethodConfirm       Method = "confirm"  // report whether the node's network test has passed
	MethodAbandon       Method = "abandon"  // fail an attempt whose push was rolled back
	MethodCheck         Method = "check"    // run the check script
	MethodDrift         Method = "drift"    // compare the placed files
	MethodFacts         Method = "facts"    // run the facts script
	MethodAcceptedState Method = "holdings" // list the push, secrets and labels that the machine has accepted
	MethodWithdraw      Method = "withdraw" // delete the secrets that a machine without a push no longer gets
	MethodDeferral      Method = "deferral" // ask whether a deferred attempt must still wait
	MethodCommand       Method = "command"  // start or follow a command of "pacectl run"
	MethodSigners       Method = "signers"  // update the trusted keys from the fleet's signer list
	MethodSecretFiles   Method = "placed"   // list the placed files that hold a secret
	MethodRemains       Method = "remains"  // list the files that may still hold a deleted secret
	MethodBind          Method = "bind"     // limit the keys that have no fleet yet to the machine's fleet
	MethodLeave         Method = "leave"    // delete the secrets, because the machine has left its fleet
	MethodDeleteValues  Method = "values"   // delete the copies of the helper's files, for the same reason
)

// refusals names the errors that errors.Is must still recognize on the node's side of the socket.
var refusals = []struct {
	name string
	err  error
}{
	{"no-keys", trust.ErrNoKeys},
	{"untrusted", trust.ErrUntrusted},
	{"fleet", trust.ErrFleet},
	{"older", trust.ErrOlder},
	{"damaged", signed.ErrDamaged},
	{"busy", ErrBusy},
	{"identity", trust.ErrIdentity},
	{"not-selected", trust.ErrNotSelected},
	{"cannot-adopt", ErrCannotAdopt},
	{"not-staged", largefiles.ErrNotStaged},
}

// RefusalNamed returns the error that a Reply.Refusal stands for, or nil.
func RefusalNamed(name string) error {
	for _, refusal := range refusals {
		if refusal.name == name {
			return refusal.err
		}
	}
	return nil
}

// nameOfRefusal returns the Reply.Refusal for err, or "" if err is no refusal.
func nameOfRefusal(err error) string {
	for _, refusal := range refusals {
		if errors.Is(err, refusal.err) {
			return refusal.name
		}
	}
	return ""
}

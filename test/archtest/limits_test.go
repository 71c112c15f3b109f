package archtest

import (
	"fmt"
	"go/constant"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// publishedLimits has the constants behind the rows of docs/reference/limits.md, by the start of each row.
var publishedLimits = map[string]string{
	"Files, folders":           "format/signed.MaxEntries",
	"Files up to":              "format/signed.MaxSmallFile MaxUnpacked MaxArchive",
	"[Large files]":            "format/signed.MaxLarge",
	"A path in":                "format/signed.maxPath bundle/pack.maxLinks",
	"`.gitignore`":             "bundle/pack.maxRules",
	"The entries of":           "bundle/pack.maxList",
	"`to` and":                 "bundle/list.maxPath",
	"Names in one":             "bundle/paceyaml.maxNames",
	"Values that":              "bundle/templates.maxVariable maxVariables",
	"A template":               "bundle/templates.maxSource maxActions maxDepth",
	"One run of":               "bundle/templates.maxSteps maxHandled maxRendered",
	"A script's output":        "system/process.MaxSlotOutput",
	"The output of `facts`":    "format/wire.maxScriptFacts maxScriptBytes",
	"One fact":                 "format/wire.maxFactName maxFactValue",
	"An [inventory]":           "cli/inventory.MaxFile MaxColumns fleet.MaxMembers",
	"The values of its":        "fleet.MaxRow cli/inventory.MaxValues",
	"A secret":                 "format/signed.MaxSecret",
	"The secrets of":           "executor/secrets.MaxUpdate",
	"The command of":           "cli.maxCommandLine",
	"The folder of":            "format/signed.MaxEntries MaxUnpacked MaxArchive",
	"The output of `run`":      "executor/run.MaxOutput MaxStdout",
	"The result of `diff`":     "executor/run.MaxOutput executor.maxDiffPerFile",
	"A push's `--message`":     "format/terms.MaxOrigin",
	"Labels, facts":            "api.MaxNames",
	"A selector":               "format/selector.MaxWords MaxBytes",
	"A machine's name":         "machine/host.maxName",
	"A label's key":            "fleet.maxLabelKey",
	"A hold":                   "fleet.MaxHoldReason",
	"`--soak`":                 "fleet.MaxRecordedFailures",
	"Addresses in":             "membership/invite.MaxAddresses",
	"Keys in the signer":       "format/signed.MaxSigners",
	"A backup's":               "machine/statedir.MinPassphrase MaxPassphrase",
	"A passphrase file":        "cli/ui.maxLine",
	"A private or":             "cli/sshkey.MaxFile",
	"`workstation.json`":       "cli/workstation.maxFile",
	"The file of `--config`":   "machine/config.MaxFile",
	"Keys in `--fleet-id`":     "formation.MaxPinKeys",
	"A proxy's":                "transport/proxy.maxAnswer",
	"`certificate`":            "provision/agent.maxPEM",
	"`pace.yaml` |":            "bundle/paceyaml.MaxSize",
	"`pace.yaml`, with":        "bundle/paceyaml.baseExpanded maxGrowth maxExpanded maxDepth",
	"An earlier push's":        "bundle/list.MaxUntrusted maxUntrustedItems",
	"A machine's file":         "executor/trust.maxKeysFile",
	"A helper's answer":        "provision/helper.maxAnswer",
	"`configuration`":          "provision/agent.maxSettings maxSettingName",
	"`files` in":               "provision/agent.maxFiles maxPath maxDepth",
	"Policies":                 "provision/agent.maxPolicies maxClaims",
	"Machines":                 "fleet.MaxMembers",
	"Approvals":                "fleet.maxPreApproved",
	"Invites":                  "fleet.MaxInvites",
	"Secrets":                  "fleet.MaxSecrets",
	"Versions":                 "fleet.maxSignerLists maxSignerBytes",
	"Revoked":                  "fleet.maxRevoked",
	"Pushes |":                 "fleet.MaxPushes MaxHistory",
	"Failures":                 "fleet.maxFailures",
	"Records of":               "fleet.maxFormers",
	"Skipped":                  "fleet.maxSkips",
	"Records that":             "fleet.maxWorked",
	"Signed label":             "fleet.MaxLabelChangeBytes",
	"Entries of `pacectl log`": "fleet.maxAudit",
	"Labels of one":            "fleet.maxLabels maxLabelBytes",
}

func TestPublishedLimitsMatchTheCode(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	for start, names := range publishedLimits {
		_, row, _ := strings.Cut(string(page), "\n| "+start)
		row, _, _ = strings.Cut(row, "\n")

		pkg := "" // A name without a package has that of the name before it.
		for name := range strings.FieldsSeq(names) {
			if before, after, hasPackage := strings.Cut(name, "."); hasPackage {
				pkg, name = before, after
			}
			if value := constantOf(t, pkg, name); !slices.Contains(numbersIn(row), value) {
				t.Errorf("%s.%s is %d, but limits.md says: %s%s", pkg, name, value, start, row)
			}
		}
	}
}

// constantOf returns the value of a constant that is made of numbers. Most are not exported, so it reads the source.
func constantOf(t *testing.T, pkg, name string) int64 {
	declaration := regexp.MustCompile(`(?m)^(?:const |\t)` + name + ` += ([^/\n]+)`)
	for _, file := range load(t, pkg).GoFiles {
		source, _ := os.ReadFile(filepath.Join(internal, pkg, file)) // load has read it.
		if match := declaration.FindSubmatch(source); match != nil {
			result, err := types.Eval(token.NewFileSet(), nil, token.NoPos, string(match[1]))
			if err != nil {
				t.Fatalf("%s.%s: %v", pkg, name, err)
			}
			value, _ := constant.Int64Val(result.Value)
			return value
		}
	}
	t.Fatalf("%s has no constant %s", pkg, name)
	return 0
}

var numberWithUnit = regexp.MustCompile(`(\d+) ?(kB|KiB|MiB|GiB)?`)

func numbersIn(text string) (numbers []int64) {
	units := map[string]int64{"": 1, "kB": 1000, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
	for _, match := range numberWithUnit.FindAllStringSubmatch(strings.ReplaceAll(text, ",", ""), -1) {
		var number int64
		_, _ = fmt.Sscan(match[1], &number) // It has only digits.
		numbers = append(numbers, number*units[match[2]])
	}
	return numbers
}

package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

var otherDurationSyntax = regexp.MustCompile(`time\.ParseDuration\(|\.Duration(Var|VarP)\(|[fF]lags(\(\))?\.Duration`)

// The parsers of Go and pflag do not know days, so one flag would refuse what another accepts.
func TestDurationsHaveOneSyntax(t *testing.T) {
	for _, name := range layers {
		pkg := load(t, name)
		for _, file := range pkg.GoFiles {
			source, err := os.ReadFile(filepath.Join(pkg.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			if code := otherDurationSyntax.Find(source); code != nil && name != "util/durations" {
				t.Errorf("%s/%s uses %q: use durations.Parse or addDurationFlag", name, file, code)
			}
		}
	}
}

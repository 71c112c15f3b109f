package render_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
	"pace-node/internal/bundle/render"
)

// repeat returns a line for each number below count.
func repeat(count int, format string) string {
	var text strings.Builder
	for i := range count {
		fmt.Fprintf(&text, format+"\n", i)
	}
	return text.String()
}

// benchmarkRender renders all listed machines of a folder that has one template.
func benchmarkRender(b *testing.B, options, template string) {
	folder := b.TempDir()
	for name, text := range map[string]string{"pace.yaml": options, "t.tmpl": template} {
		if err := os.WriteFile(folder+"/"+name, []byte(text), 0o644); err != nil {
			b.Fatal(err)
		}
	}
	findID := func(name string) (string, error) { return list.IDOfName(name), nil }
	packed, err := pack.ForOperator(b.Context(), folder, pack.Filter{}, pack.Operator{FindID: findID})
	if err != nil {
		b.Fatal(err)
	}

	for b.Loop() {
		bundle, err := render.Open(packed)
		if err != nil {
			b.Fatal(err)
		}
		var machines []list.Machine
		for _, listed := range bundle.List.Machines {
			machines = append(machines, listed.Machine())
			problems, err := bundle.Render(b.Context(), listed.Machine(), func(render.File) error { return nil })
			if err != nil || len(problems) > 0 {
				b.Fatal(problems, err)
			}
		}
		if problems := bundle.CheckOnly(machines); len(problems) > 0 {
			b.Fatal(problems)
		}
	}
}

func BenchmarkAllMachinesWithUnusedValues(b *testing.B) {
	for _, values := range []int{5, 500} {
		b.Run(fmt.Sprint(values), func(b *testing.B) {
			benchmarkRender(b, "files: [{from: t.tmpl, to: /etc/hosts}]\nvalues:\n"+repeat(values, "  v%d: unused")+
				"machines:\n"+repeat(500, "  m%d: {values: {addr: a%[1]d}}"),
				`{{ range machines "all" }}{{ .Values.addr }}{{ end }}`)
		})
	}
}

func BenchmarkOneEntryForEachMachine(b *testing.B) {
	for _, machines := range []int{500, 5000} {
		b.Run(fmt.Sprint(machines), func(b *testing.B) {
			benchmarkRender(b, "files:\n"+repeat(machines, "- {from: t.tmpl, to: /etc/motd, only: m%d}")+
				"machines:\n"+repeat(machines, "  m%d: {}"), "{{ .Name }}")
		})
	}
}

func BenchmarkEntryWithAValueForEachMachine(b *testing.B) {
	for _, machines := range []int{300, 3000} {
		b.Run(fmt.Sprint(machines), func(b *testing.B) {
			benchmarkRender(b, "files:\n- from: t.tmpl\n  to: /etc/motd\n  values:\n    rack:\n"+
				repeat(machines, "      m%d: %[1]d")+"machines:\n"+repeat(machines, "  m%d: {}"),
				"{{ index .Values.rack .Name }}")
		})
	}
}

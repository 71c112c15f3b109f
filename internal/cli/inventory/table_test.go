package inventory

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"pace-node/internal/fleet"
	"pace-node/test/textforms"
)

const clean = "name,labels.role,password\nbirch,render,\"hunter2, \"\"ü\"\"\"\ncedar,,007\n"

func rowsOf(t *testing.T, text string) (rows []fleet.Row) {
	t.Helper()
	for _, line := range parse(t, text).Lines {
		rows = append(rows, line.Row)
	}
	return rows
}

func parse(t *testing.T, text string) Table {
	t.Helper()
	table, err := Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func TestFilesAsProgramsSaveThem(t *testing.T) {
	want := []fleet.Row{
		fleet.NewRow("birch", map[string]string{"role": "render"}, map[string]string{"password": `hunter2, "ü"`}),
		fleet.NewRow("cedar", map[string]string{}, map[string]string{"password": "007"}),
	}
	semicolons := "name;labels.role;password\r\nbirch;render;\"hunter2, \"\"ü\"\"\"\r\ncedar;;007\r\n"
	tabs := strings.ReplaceAll(semicolons, ";", "\t")

	forms := textforms.Of(clean)
	delete(forms, "cmd.exe's echo") // It ends each line with a space, which is refused.
	for name, text := range map[string]string{
		"Excel in Germany":     "\ufeff" + semicolons,
		"Excel's Unicode text": textforms.UTF16(tabs),
		"Excel's sep":          "sep=;\r\n" + semicolons,
		"empty rows":           ";;\r\n" + semicolons + ";;\r\n",
		"unused columns":       strings.ReplaceAll(clean, "\n", ",,\n"),
		"every cell in quotes": `"name","labels.role","password"` + "\n" +
			`"birch","render","hunter2, ""ü"""` + "\n" + `"cedar","","007"` + "\n",
		"capitals and spaces": "Name , Labels.Role, PASSWORD\n" +
			"Birch , render\u00a0,\"hunter2, \"\"ü\"\"\"\ncedar, ,007\n",
	} {
		forms[name] = text
	}

	for name, text := range forms {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(want, rowsOf(t, text)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestQuotesKeepAValueAsItIs(t *testing.T) {
	values := rowsOf(t, "name,a,b,c\r\nbirch,\" x \",\"one\r\n\r\ntwo\",=1+1\r\n")[0].DecodeValues()
	if diff := cmp.Diff(map[string]string{"a": " x ", "b": "one\n\ntwo", "c": "=1+1"}, values); diff != "" {
		t.Error(diff)
	}
}

func TestOnlyALineBreakShowsThatTheFileIsWhole(t *testing.T) {
	if parse(t, clean).MayBeCut || !parse(t, strings.TrimSuffix(clean, "7\n")).MayBeCut {
		t.Error("the end of the file is misjudged")
	}
}

func TestRefusalNamesItsLineAndNoValue(t *testing.T) {
	const start = "name,labels.role,password\nbirch,db,hunter2\n"
	var rows, columns, large strings.Builder
	for i := range fleet.MaxRows + 1 {
		fmt.Fprintf(&rows, "m%d\n", i)
		fmt.Fprintf(&columns, ",c%d", i)
	}
	const fitting = MaxValues / (8 << 10)
	for i := range fitting + 1 {
		fmt.Fprintf(&large, "m%d,%s\n", i, strings.Repeat("x", 8<<10-len(`{"v":""}`)))
	}

	for name, c := range map[string]struct {
		text string
		line int
	}{
		"no headings":            {"birch,db,hunter2\n", 1},
		"a title":                {"\nOur hosts,,\n" + start, 2},
		"another separator":      {"name|password\nbirch|hunter2\n", 1},
		"Windows-1252":           {start + "cedar,db,hunter2\xfc\n", 3},
		"UTF-16 without a mark":  {textforms.UTF16(start)[2:], 1},
		"UTF-16 and then >>":     {textforms.UTF16(start) + "cedar,db,hunter2\n", 3},
		"CR, and LF in a cell":   {"name,password\rbirch,\"hunter2\nx\"\r", 1},
		"a short line":           {start + "cedar,hunter2\n", 3},
		"a comma without quotes": {start + "cedar,db,hunter2,hunter2\n", 3},
		"an open quote":          {start + "cedar,db,\"hunter2\nelm,db,x\n", 3},
		"a bare quote":           {start + "cedar,db,hunter2\"\n", 3},
		"a space after a comma":  {start + "cedar,db, hunter2\n", 3},
		"a comment":              {start + "#cedar,db,hunter2\n", 3},
		"a comment in words":     {start + "# old machines\n", 3},
		"no name":                {start + ",db,hunter2\n", 3},
		"a name twice":           {start + "BIRCH,db,hunter2\n", 3},
		"joined files":           {start + "\ufeff" + start, 3},
		"a heading twice":        {"name,port,Port\n", 1},
		"an invalid label":       {"name,labels.my role\n", 1},
		"a fact as a label":      {"name,labels.facts.os\n", 1},
		"an id twice":            {"name,id\nbirch,abc\ncedar,abc\n", 3},
		"no id":                  {"name,id\nbirch,hunter2 x\n", 2},
		"a large row":            {start + "cedar,db," + strings.Repeat("hunter2", 1200) + "\n", 3},
		"too many rows":          {"name\n" + rows.String(), fleet.MaxRows + 2},
		"too many columns":       {"name" + columns.String() + "\n", 1},
		"too many bytes":         {"name,v\n" + large.String(), fitting + 2},
		"too many empty cells":   {start + "cedar,db,hunter2" + strings.Repeat(",", 2*maxRecord) + "\n", 3},
		"too many empty lines":   {start + strings.Repeat(",\n", maxLines), 0},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Parse([]byte(c.text))
			if err == nil {
				t.Fatal("the file is accepted")
			}
			var line int
			_, _ = fmt.Sscanf(err.Error(), "line %d", &line)
			if line != c.line || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("want line %d, and no value: %v", c.line, err)
			}
		})
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range textforms.Of(clean) {
		f.Add([]byte(text))
	}
	f.Add([]byte("sep=;\nname;id;a\r\r\n\"x\n\";b; \n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		table, _ := Parse(data)
		for _, line := range table.Lines {
			if reason, _ := line.WhyInvalid(); reason != "" || !line.Exists() {
				t.Errorf("line %d is invalid: %s", line.Number, reason)
			}
		}
	})
}

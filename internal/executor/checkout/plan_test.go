package checkout

import (
	"io/fs"
	"reflect"
	"testing"
)

func TestDecide(t *testing.T) {
	file, folder := &entry{Mode: 0o644}, &entry{Mode: fs.ModeDir | 0o755}
	a := []string{"a"}
	for name, c := range map[string]struct {
		spots []spot
		want  plan
	}{
		"a new file":                   {[]spot{{"a", file, nothing}}, plan{write: a}},
		"an equal file":                {[]spot{{"a", file, wantedFile}}, plan{}},
		"a file of an earlier push":    {[]spot{{"a", file, pushedFile}}, plan{write: a}},
		"an equal file that is in use": {[]spot{{"a", file, heldFile}}, plan{chmod: a}},
		"a changed file":               {[]spot{{"a", file, foreignEntry}}, plan{inTheWay: a}},
		"a dropped file":               {[]spot{{"a", nil, pushedFile}}, plan{remove: a}},
		"a dropped file with data":     {[]spot{{"a", nil, foreignEntry}}, plan{}},
		"a folder that is in use":      {[]spot{{"a", folder, usedFolder}}, plan{}},
		"a folder with a new mode":     {[]spot{{"a", folder, pushedFolder}}, plan{folders: a}},
		"a dropped folder": {
			[]spot{{"a", nil, usedFolder}, {"a/b", nil, pushedFile}}, plan{remove: []string{"a/b", "a"}},
		},
		"a file becomes a folder": {
			[]spot{{"a", folder, pushedFile}, {"a/b", file, nothing}},
			plan{remove: a, folders: a, write: []string{"a/b"}},
		},
		"a folder becomes a file": {
			[]spot{{"a", file, pushedFolder}, {"a/b", nil, pushedFile}}, plan{remove: []string{"a/b", "a"}, write: a},
		},
		"a folder with data becomes a file": {
			[]spot{{"a", file, usedFolder}, {"a/b", nil, pushedFile}}, plan{inTheWay: a},
		},
		"a link in place of a folder": {
			[]spot{{"a", folder, foreignEntry}, {"a/b", folder, nothing}, {"a/b/c", file, nothing}}, plan{inTheWay: a},
		},
	} {
		if got := decide(c.spots); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

package render

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode"

	"pace-node/internal/bundle/list"
	"pace-node/internal/bundle/pack"
)

// Out is a new folder for the files of machines. It gets only folders and plain files, none of them executable.
// It was empty, so no path in it can lead through a link.
type Out struct {
	path string
	root *os.Root
}

// CreateOut fails if anything has that path already, or if a commit could choose where the path leads.
func CreateOut(folder string) (*Out, error) {
	if err := pack.CheckPath(folder); err != nil {
		return nil, err
	}
	if err := os.Mkdir(folder, 0o755); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(folder)
	return &Out{path: folder, root: root}, err
}

// Close ends the writing. Without keep, it deletes the folder, so that nobody takes a part for the whole.
func (o *Out) Close(keep bool) error {
	err := o.root.Close()
	if !keep {
		err = errors.Join(err, os.RemoveAll(o.path))
	}
	return err
}

// Write is Render that puts a machine's files into the folder NAME, and all else that it gets into NAME.txt.
func (o *Out) Write(ctx context.Context, b *Bundle, m list.Machine) (problems []string, err error) {
	if other, isListed := b.List.Find(m.Name + ".txt"); isListed {
		return []string{"its text file would have the name of the machine " + other.Name + "; rename one"}, nil
	}
	if err := o.root.Mkdir(m.Name, 0o755); err != nil {
		return nil, err
	}

	var lines, unwritten []string
	folders := map[string]bool{m.Name: true}
	problems, err = b.Render(ctx, m, func(file File) error {
		lines = append(lines, file.Describe())
		if file.Content == nil {
			return nil
		}
		content, err := file.Content()
		if err != nil {
			return err
		}

		name := m.Name + file.To
		if list.IsWindowsPath(file.To) { // C:\Shop\shop.ini becomes C/Shop/shop.ini.
			name = m.Name + "/" + file.To[:1] + strings.ReplaceAll(file.To[2:], `\`, "/")
		}
		if err := o.create(withoutRepository(name), content, folders); err != nil {
			unwritten = append(unwritten, fmt.Sprintf("cannot write %s on this computer: %v", file.To, err))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	var text []byte
	for _, line := range append(lines, b.Variables(m)...) {
		text = append(text, line+"\n"...)
	}
	return append(problems, unwritten...), o.create(m.Name+".txt", text, map[string]bool{".": true})
}

// repositoryNames make a folder a repository, whose settings can name commands. A bare one of git needs only its HEAD.
// git~1 is the short name of .git on Windows.
var repositoryNames = []string{".git", "git~1", "head", ".hg", ".jj", ".svn"}

// withoutRepository adds "_" to each part of a path that is one of the repositoryNames on some file system.
// Otherwise a pull request could run a command, once somebody starts git in the rendered folder.
func withoutRepository(name string) string {
	parts := strings.Split(name, "/")
	for i, part := range parts {
		// macOS ignores some invisible characters in a name, and Windows the dots and spaces at its end.
		visible := strings.Join(strings.FieldsFunc(part, func(r rune) bool { return unicode.Is(unicode.Cf, r) }), "")
		isMachine := i == 0 // Its name cannot start with a dot, and a folder is no HEAD.
		if !isMachine && slices.Contains(repositoryNames, strings.ToLower(strings.TrimRight(visible, ". "))) {
			parts[i] += "_"
		}
	}
	return strings.Join(parts, "/")
}

// create writes a new file, whose name has forward slashes. folders has those that are known to exist.
func (o *Out) create(name string, content []byte, folders map[string]bool) error {
	local, err := filepath.Localize(name) // On Windows, a name for Linux may have a backslash, or be a device.
	if err != nil {
		return err
	}
	if !folders[path.Dir(name)] {
		if err := o.root.MkdirAll(filepath.Dir(local), 0o755); err != nil {
			return err
		}
		folders[path.Dir(name)] = true
	}

	file, err := o.root.OpenFile(local, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	return errors.Join(err, file.Close())
}

// Command mkpacectl packs programs that make has built into archives for workstations. Its output is reproducible.
//
// The program acts as pacectl only under that name, and starts a node under any other.
// So it is published in an archive, which keeps the name and also holds the licenses.
// An archive has the layout of "make install": bin/pacectl, and in lib/pace-node the programs for "pacectl init".
package main

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"pace-node/installer/internal/source"
)

func main() {
	root := flag.String("root", "..", "the source `folder`")
	out := flag.String("out", "../dist", "the output `folder`")
	version := flag.String("version", "", "the `version`")
	flag.Parse()
	if *version == "" || flag.NArg() == 0 {
		fmt.Fprintln(os.Stderr, "usage: mkpacectl -version VERSION GOOS-GOARCH...")
		os.Exit(2)
	}
	for _, platform := range flag.Args() {
		if err := run(*root, *out, *version, platform); err != nil {
			fmt.Fprintf(os.Stderr, "mkpacectl: %s: %v\n", platform, err)
			os.Exit(1)
		}
	}
}

type file struct {
	name string
	mode fs.FileMode
	data []byte
}

func run(root, out, version, platform string) error {
	goos, arch, _ := strings.Cut(platform, "-")
	suffix, format, pack := "", "tar.gz", packTar
	if goos == "windows" {
		suffix, format, pack = ".exe", "zip", packZip
	}

	files, err := contents(root, platform, suffix)
	if err != nil {
		return err
	}
	when, err := source.Date(root)
	if err != nil {
		return err
	}

	archive, err := pack(when, files...)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	name := fmt.Sprintf("pacectl_%s_%s_%s.%s", version, goos, arch, format)
	fmt.Printf("%9d %s\n", len(archive), name)
	return os.WriteFile(filepath.Join(out, name), archive, 0o644)
}

// contents returns the files of one platform's archive. suffix ends the name of a program there.
func contents(root, platform, suffix string) ([]file, error) {
	program, err := os.ReadFile(filepath.Join(root, "build", platform, "pace-node"+suffix))
	if err != nil {
		return nil, err
	}
	goos, _, _ := strings.Cut(platform, "-")
	licenses, err := source.Licenses(root, goos)
	if err != nil {
		return nil, err
	}
	files := []file{{"bin/pacectl" + suffix, 0o755, program}, {"LICENSE.txt", 0o644, licenses}}

	for _, linux := range []string{"linux-amd64", "linux-arm64", "linux-arm"} {
		program, err := os.ReadFile(filepath.Join(root, "build", linux, "pace-node"))
		if err != nil {
			return nil, err
		}
		files = append(files, file{"lib/pace-node/" + linux + "/pace-node", 0o755, program})
	}
	linuxLicenses, err := source.Licenses(root, "linux")
	return append(files, file{"lib/pace-node/LICENSE.txt", 0o644, linuxLicenses}), err
}

func packTar(when time.Time, files ...file) ([]byte, error) {
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	archive := tar.NewWriter(compressed)
	for _, f := range files {
		header := &tar.Header{Name: f.name, Mode: int64(f.mode), Size: int64(len(f.data)), ModTime: when}
		if err := archive.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := archive.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := errors.Join(archive.Close(), compressed.Close())
	return out.Bytes(), err
}

func packZip(when time.Time, files ...file) ([]byte, error) {
	var out bytes.Buffer
	archive := zip.NewWriter(&out)
	for _, f := range files {
		header := &zip.FileHeader{Name: f.name, Method: zip.Deflate, Modified: when}
		header.SetMode(f.mode)
		w, err := archive.CreateHeader(header)
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(f.data); err != nil {
			return nil, err
		}
	}
	err := archive.Close()
	return out.Bytes(), err
}

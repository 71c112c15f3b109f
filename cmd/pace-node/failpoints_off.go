//go:build !crashpoints

package main

func failpoints() func(string) { return nil }

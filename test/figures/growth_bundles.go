//go:build linux

package main

func growthOfBundles() []growth { return nil }

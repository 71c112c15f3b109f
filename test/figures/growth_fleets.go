//go:build linux

package main

func growthOfFleets() []growth { return nil }

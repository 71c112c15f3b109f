package wire

func ceiling(v Verb) uint32 {
	row, _ := LookupVerb(v)
	return uint32(row.Ceiling)
}

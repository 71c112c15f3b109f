# Prints the coverage of each package in a Go cover profile, and the total.
# A line is "FILE:RANGE STATEMENTS COUNT". Each test program lists the same blocks again.
NR > 1 {
	package = $1
	sub("/[^/]*$", "", package)
	if (!listed[$1]++) statements[package] += $2
	if ($3 > 0 && !reached[$1]++) covered[package] += $2
}

END {
	for (package in statements) {
		all_statements += statements[package]
		all_covered += covered[package]
		if (statements[package] > 0)
			printf "%-48s %5.1f%%\n", package, 100 * covered[package] / statements[package]
	}
	printf "%-48s %5.1f%%\n", "total", 100 * all_covered / all_statements
}

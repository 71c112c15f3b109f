#!/bin/sh
# A provisioning helper reads a machine's facts as JSON on stdin, and writes its configuration as JSON to stdout.
# This one gives every machine a greeting, its id, the same two settings, and the values of its row of the inventory.
input=$(cat)
# Take the id only from the start. A machine can put "identity" into its facts, and so pose as another.
id=$(printf '%s' "$input" | sed -n 's/^{"identity":"\([^"]*\)".*/\1/p')
name=$(printf '%s' "$input" | sed -n 's/.*"name":"\([A-Za-z0-9._-]*\)","labels":.*/\1/p') # A label may be called name too.
# The row ends the input. A machine gets only what the helper prints, so pass the row on.
row=$(printf '%s' "$input" | sed -n 's/.*,"row":{\(.*\)}}}$/\1/p')
cat <<JSON
{
  "configuration": {
    "greeting": "hello, ${name:-$id}",
    "identity": "$id",
    "log.level": "info",
    "update.channel": "stable"${row:+, $row}
  },
  "pace": { "files": { "motd": { "text": "This machine is provisioned by its fleet.\n", "mode": "0644" } } }
}
JSON

# Flags of "pacectl push".

# This must be longer than one run of the playbook in check mode.
check-timeout: 5m

# For servers that differ: who gets a change first, like the plays of a playbook.
#order: [env=staging, role=db]
#max-failures: 1

# Downloaded roles and collections, if git ignores them.
#include: [collections, roles]

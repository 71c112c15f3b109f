# Flags of "pacectl push".

# This must be longer than one run of the playbook in check mode.
check-timeout: 5m

# Downloaded roles and collections, if git ignores them.
#include: [collections, roles]

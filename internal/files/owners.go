package files

import (
	"fmt"
	"os/user"
	"strconv"
	"strings"

	"pace-node/internal/files/ledger"
)

// lookUpOwner turns an entry's owner into numbers.
func (w *work) lookUpOwner(names string) (ledger.Owner, error) {
	if owner, known := w.owners[names]; known {
		return owner, nil
	}

	const advice = "create it in the script before-files, or name its number"
	userID, groupID, _ := strings.Cut(names, ":")
	if _, isNumber := parseID(userID); !isNumber {
		account, err := user.Lookup(userID)
		if err != nil {
			return ledger.Owner{}, fmt.Errorf("the user %s does not exist; %s", userID, advice)
		}
		userID = account.Uid
	}
	if _, isNumber := parseID(groupID); !isNumber {
		group, err := user.LookupGroup(groupID)
		if err != nil {
			return ledger.Owner{}, fmt.Errorf("the group %s does not exist; %s", groupID, advice)
		}
		groupID = group.Gid
	}

	var owner ledger.Owner
	owner.UID, _ = parseID(userID)
	owner.GID, _ = parseID(groupID)
	w.owners[names] = owner
	return owner, nil
}

// parseID reads the number of a user or a group. An empty text is ledger.NotNamed.
func parseID(text string) (id int, ok bool) {
	if text == "" {
		return ledger.NotNamed, true
	}
	id, err := strconv.Atoi(text)
	return id, err == nil && id >= 0
}

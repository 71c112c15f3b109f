package node

import ()

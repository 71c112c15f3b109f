"""An Ansible callback that stops lookup('password') before it creates its file in the bundle.

Each attempt has a new copy of the bundle, so that lookup would set a new password each time.
"""

import json
import os
import sys

from ansible.errors import AnsibleError
from ansible.plugins.callback import CallbackBase

BUNDLE = os.getcwd()
# The folder around the bundle lasts only for one attempt too.
TEMPORARY = os.path.dirname(BUNDLE) if os.path.basename(BUNDLE) == "bundle" else BUNDLE


def makes_random_password():
    """Reports whether the password lookup is among the callers, and has no seed."""
    frames = []
    frame = sys._getframe()
    while frame:
        if frame.f_code.co_filename.endswith("/lookup/password.py"):
            frames.append(frame)
        frame = frame.f_back
    return bool(frames) and not any(frame.f_locals.get("params", {}).get("seed") for frame in frames)


def refuse_new_password(event, arguments):
    """Python calls this before it opens a file. Ansible's workers inherit that, and any spelling of the lookup."""
    creates = event == "open" and not isinstance(arguments[0], int) and arguments[2] & os.O_CREAT
    if not creates or not makes_random_password():
        return
    path = os.path.realpath(os.fsdecode(arguments[0]))
    if os.path.exists(path) or path.endswith(".ansible_lockfile") or not path.startswith(TEMPORARY + "/"):
        return

    # The report makes the attempt fail even if the playbook ignores the error.
    path = os.path.relpath(path, BUNDLE)
    with open(os.environ["PLAYBOOK_REPORT"], "a") as file:
        print(json.dumps({"event": "password", "path": path}), file=file)
    raise AnsibleError("the bundle lacks the password file " + path)


class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "aggregate"
    CALLBACK_NAME = "pace_password"

    def v2_playbook_on_start(self, playbook):
        sys.addaudithook(refuse_new_password)

"""An Ansible callback that tells pace/playbook what happened, as one JSON object per line."""

import json
import os
import re

from ansible.plugins.callback import CallbackBase


class CallbackModule(CallbackBase):
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "aggregate"
    CALLBACK_NAME = "pace_report"

    def report(self, event, **fields):
        with open(os.environ["PLAYBOOK_REPORT"], "a") as file:
            print(json.dumps(dict(fields, event=event)), file=file)

    def report_task(self, event, result, **fields):
        self.report(event, name=result._task.get_name(), path=result._task.get_path(), **fields)

    def v2_playbook_on_play_start(self, play):
        self.report("play", hosts=play.hosts if isinstance(play.hosts, str) else ",".join(map(str, play.hosts)))

    def v2_playbook_on_no_hosts_matched(self):
        self.report("unmatched")

    def v2_runner_on_ok(self, result):
        # group_by and add_host change only Ansible's memory.
        if result.is_changed() and result._task.action.split(".")[-1] not in ("group_by", "add_host"):
            self.report_task("changed", result)

    def v2_runner_on_skipped(self, result):
        # Report what check mode skips. A false "when" gives a skip_reason instead.
        # no_log hides that reason. Such a task is reported too, because it may test a login.
        items = result._result.get("results", [result._result])
        by_condition = all("skip_reason" in item for item in items)
        if not by_condition or re.search(r"not\W+ansible_check_mode", str(result._task.when)):
            self.report_task("skipped", result)

    def v2_runner_on_failed(self, result, ignore_errors=False):
        if not ignore_errors:
            # In a loop, the item has the cause. Ansible has already removed what no_log hides.
            items = [item for item in result._result.get("results", []) if isinstance(item, dict)]
            cause = next((item for item in items if item.get("failed")), result._result)
            self.report_task("failed", result, cause=str(cause.get("stderr") or cause.get("msg") or "see the output"))

    def v2_runner_on_unreachable(self, result):
        self.v2_runner_on_failed(result)

"""An Ansible callback that stops a playbook with run_once, because every machine would run such a task.

It looks ahead after Ansible has gathered facts, and before the first task. It also tests each task as it starts,
because the name of an included file may depend on an earlier task.
"""

import contextlib
import json
import os
import sys

from ansible import template
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.playbook.block import Block
from ansible.playbook.handler import Handler
from ansible.playbook.helpers import load_list_of_blocks
from ansible.playbook.role_include import IncludeRole
from ansible.playbook.task_include import TaskInclude
from ansible.plugins.callback import CallbackBase

REFUSED = 3  # an exit status
MAX_DEPTH = 10  # of includes, because a file may include itself
NEEDS_TRUST = hasattr(template, "trust_as_template")  # Since 2.19, Ansible renders only text that is marked so.


def is_allowed(task):
    """Also looks at the includes around the task, which do not pass their tags on."""
    return task is not None and (os.environ["PLAYBOOK_EVERY_MACHINE_TAG"] in task.tags or is_allowed(task._parent))


class Search:
    """Finds the tasks with run_once in one play. It ignores "when", which may depend on earlier tasks."""

    def __init__(self, play):
        self.play, self.loader, self.manager = play, play.get_loader(), play.get_variable_manager()
        self.play_variables = self.manager.get_vars(play=play)
        pattern = self.templar(self.play_variables).template(play.hosts)
        self.host = next(iter(self.manager._inventory.get_hosts(pattern, ignore_restrictions=True)), None)
        self.seen = set()

    def templar(self, variables):
        return template.Templar(loader=self.loader, variables=variables)

    def variables(self, task):
        return self.manager.get_vars(play=self.play, host=self.host, task=task)

    def runs_once(self, task):
        if not task.run_once or task.implicit or is_allowed(task):
            return False
        try:
            return boolean(self.templar(self.variables(task)).template(task.run_once))
        except Exception:  # It may still become true.
            return True

    def in_play(self):
        if self.host:
            yield from self.among(self.play.compile() + self.play.compile_roles_handlers() + self.play.get_handlers())

    def among(self, tasks, depth=0):
        for task in tasks:
            if isinstance(task, Block):
                yield from self.among(task.block + task.rescue + task.always, depth)
            elif not self.is_selected(task):
                continue
            elif self.runs_once(task):
                yield task
            elif isinstance(task, TaskInclude) and depth < MAX_DEPTH:
                with contextlib.suppress(Exception):  # The include may need the result of an earlier task.
                    for variables in self.rounds(task):
                        yield from self.among(self.included(task, self.templar(variables)), depth + 1)

    def is_selected(self, task):
        play = self.play
        return isinstance(task, Handler) or task.evaluate_tags(play.only_tags, play.skip_tags, self.play_variables)

    def rounds(self, task):
        """Returns the task's variables for each item of its loop. Without a known item, it returns them once."""
        variables = self.variables(task)
        name = getattr(task.loop_control, "loop_var", None) or "item"
        with contextlib.suppress(Exception):
            items = self.templar(variables).template(task.loop)
            if task.loop_with in ("items", "list", "first_found", "fileglob"):  # Other lookups may run commands.
                known = dict(variables, pace_terms=items, ansible_search_path=task.get_search_path())
                query = "{{ query('%s', *pace_terms) }}" % task.loop_with
                items = self.templar(known).template(template.trust_as_template(query) if NEEDS_TRUST else query)
            if items:
                return [dict(variables, **{name: item}) for item in items]
        return [variables]

    def included(self, task, templar):
        """Lets Ansible load the blocks of an include_role or an include_tasks. Each is loaded only once."""
        target = templar.template([task._role_name, task._from_files] if isinstance(task, IncludeRole)
                                  else task.args["_raw_params"])
        key = (task.get_path(), str(target))
        if key in self.seen:
            return []
        self.seen.add(key)

        if isinstance(task, IncludeRole):
            task = task.copy()
            task._role_name, task._from_files = target
            blocks, handlers = task.get_block_list(play=self.play, variable_manager=self.manager, loader=self.loader)
            return blocks + handlers

        path = self.loader.path_dwim_relative_stack(task.get_search_path(), "tasks", target)
        trust = {"trusted_as_template": True} if NEEDS_TRUST else {}
        return load_list_of_blocks(self.loader.load_from_file(path, **trust) or [], play=self.play, role=task._role,
                                   parent_block=task.copy().build_parent_block(), loader=self.loader,
                                   use_handlers=isinstance(task, Handler), variable_manager=self.manager)


def report(task):
    with open(os.environ["PLAYBOOK_REPORT"], "a") as file:
        print(json.dumps({"event": "run_once", "name": task.get_name(), "path": task.get_path()}), file=file)


def look_ahead(playbook):
    """Reports whether a play for this machine has run_once. It forks, because loading a role changes the play."""
    child = os.fork()
    if child:
        return os.WEXITSTATUS(os.waitpid(child, 0)[1]) == REFUSED

    status = 0
    try:
        for play in playbook.get_plays():
            play.get_loader().set_basedir(play._included_path or playbook._basedir)
            with contextlib.suppress(Exception):  # The play's hosts may depend on an earlier play.
                for task in Search(play).in_play():
                    report(task)
                    status = REFUSED
    finally:
        os._exit(status)


class CallbackModule(CallbackBase):
    """Ansible ignores an exception in a callback, but not sys.exit."""

    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "aggregate"
    CALLBACK_NAME = "pace_run_once"

    def v2_playbook_on_start(self, playbook):
        self.playbook, self.has_looked = playbook, False

    def v2_playbook_on_play_start(self, play):
        self.play = play

    def v2_playbook_on_task_start(self, task, is_conditional):
        if not self.has_looked and task.action.split(".")[-1] not in ("gather_facts", "setup"):
            self.has_looked = True
            if look_ahead(self.playbook):
                sys.exit(REFUSED)

        if task.run_once and Search(self.play).runs_once(task):
            report(task)
            sys.exit(REFUSED)

    def v2_playbook_on_handler_task_start(self, task):
        self.v2_playbook_on_task_start(task, is_conditional=False)

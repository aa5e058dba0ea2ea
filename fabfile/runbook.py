"""Runbooks: find the one that fits, run it, print it, prove it."""

from pvefleet.app.task import fleet

_NAME = {"name": "The runbook's name, or its file."}
_SET = {"set": "A parameter: NAME=VALUE. Repeatable."}
_ACCEPT = {"accept": "Continue without a source that did not answer: CODE[:NODE]=REASON. Repeatable."}
_LANGUAGE = {"language": "en or fr; default: that of the environment."}


@fleet(name="list", reads=True, lists=True, help=dict(_LANGUAGE))
def list_(c, language=""):
    """Show the runbooks that fit what is wrong now.

    By the findings of cluster.check, the most urgent first; then all others.
    Your own stand in runbooks/ beside hosts.toml (docs/runbooks.md).
    Exit codes: as cluster.check.

      fab runbook.list
    """
    from pvefleet.runbooks.command import list_runbooks

    return list_runbooks(c.fleet, language)


@fleet(names=("name",), reads=True, iterable=("set", "accept"), help=_NAME | _SET | _ACCEPT | _LANGUAGE)
def show(c, name, set, accept, language=""):
    """Show a runbook, filled in for this cluster.

    Each step with its command, and the native ones that it stands for.
    Exit codes: 0 shown, 4 a source that the runbook depends on did not answer.

      fab runbook.show lost-node --set node=pve02
    """
    from pvefleet.runbooks.command import show as filled

    return filled(c.fleet, name, settings=set, language=language, accept=accept)


@fleet(
    names=("name",),
    wakes=True,
    follows=True,
    iterable=("set", "accept"),
    help=_NAME
    | _SET
    | _ACCEPT
    | _LANGUAGE
    | {
        "plan": "Print the plan and end: 0 it would run, 3 not.",
        "yes": "Answer its commands' plain questions with yes.",
    },
)
def run(c, name, set, accept, language="", plan=False, yes=False):
    """Follow a runbook, step by step.

    Each change shows its own plan and asks. A step for a person waits until it is
    ticked off; without a terminal the run pauses there. run.resume goes on, from
    any machine. --yes ticks nothing off, decides nothing, and types no text.
    Exit codes: 0 done, 3 refused, 20 paused or stopped, 21 a step has failed.

      fab runbook.run lost-node
      fab runbook.run guest-from-backup --set guest=100 --plan
    """
    from pvefleet.app.change import ChangeOptions
    from pvefleet.runbooks.run_command import run as follow

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    return follow(c.fleet, c.commands, name, settings=set, language=language, options=options)


@fleet(
    name="print",
    names=("name",),
    reads=True,
    pages=True,
    iterable=("set", "accept"),
    help=_NAME | _SET | _ACCEPT | _LANGUAGE,
)
def print_(c, name, set, accept, language=""):
    """Print a runbook for when nothing else runs.

    As Markdown or as one page, with this cluster's names, addresses and native
    commands. One that is about a node comes once for each, unless one is set.
    Exit codes: 0 printed, 4 a source that the runbook depends on did not answer.

      fab runbook.print lost-node --html > lost-node.html
      fab runbook.print split-brain --language fr
    """
    from pvefleet.runbooks.command import paper

    return paper(c.fleet, name, settings=set, language=language, accept=accept)


@fleet(names=("name",), connects=False, help=dict(_NAME))
def lint(c, name=""):
    """Look for mistakes in runbooks.

    Without a network: every command, option, node and guest exists, and both
    languages have the same steps. Without a name: in all of them.
    Exit codes: 0 there is none, 5 there are.

      fab runbook.lint
    """
    from pvefleet.runbooks.lint_command import lint as look

    return look(c.fleet, c.commands, name)


@fleet(names=("name",), wakes=True, iterable=("set",), help=_NAME | _SET)
def rehearse(c, name, set):
    """Run a runbook on a lab like this cluster.

    The lab is made on this machine, with the cluster's names, guests, jobs and
    rules, broken as the runbook says, and gone afterwards. The cluster is only
    read. It needs what docs/lab.md says.
    Exit codes: 0 the lab is well again, 3 there is no such lab, 5 it is not well.

      fab runbook.rehearse lost-node --set node=pve02
    """
    from pvefleet.runbooks.rehearse_command import rehearse as on_a_lab

    return on_a_lab(c.fleet, c.commands, name, set)


@fleet(reads=True, pages=True, help={"lost": "The node that is supposed to be lost; default: each, one at a time."})
def drill(c, lost=""):
    """Show what the loss of a node would cost.

    For each guest: how old its copy or its newest backup is, where it would
    start, what would stop it, how long it would take, and when that was last
    proven. The objectives are rpo_seconds and rto_seconds of hosts.toml.
    Exit codes: 0 all are met, 4 one is missed, 5 by far, or a guest is lost.

      fab runbook.drill --lost pve02
      fab runbook.drill --html > drill.html
    """
    from pvefleet.runbooks.drill_command import drill as judge

    return judge(c.fleet, lost)

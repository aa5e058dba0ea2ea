"""Find, run, print and rehearse recovery runbooks."""

from pvefleet.cli.task import fleet

_NAME = {"name": "Name of the runbook, or path to its file."}
_SET = {"set": "Set a parameter: NAME=VALUE. Repeatable."}
_ACCEPT = {"accept": "Continue without a source that could not be read: CODE[:NODE]=REASON. Repeatable."}
_LANGUAGE = {"language": "Language: en or fr. The default is taken from the locale."}


@fleet(name="list", reads=True, lists=True, help=dict(_LANGUAGE))
def list_(c, language=""):
    """List runbooks, those for current faults first.

    Runbooks are matched against the findings of cluster.check, the most urgent
    first. Put your own runbooks in the directory runbooks/ next to hosts.toml.
    Exit codes: as for cluster.check.

      pvefleet runbook.list
    """
    from pvefleet.features.runbooks.list_show_print_command import list_runbooks

    return list_runbooks(c.fleet, language)


@fleet(positional=("name",), reads=True, iterable=("set", "accept"), help=_NAME | _SET | _ACCEPT | _LANGUAGE)
def show(c, name, set, accept, language=""):
    """Show a runbook, filled in for this cluster.

    Each step shows its pvefleet command and the equivalent native commands.
    Exit codes: 0 shown, 4 a source that the runbook depends on could not be read.

      pvefleet runbook.show lost-node --set node=pve02
    """
    from pvefleet.features.runbooks.list_show_print_command import show_runbook as filled

    return filled(c.fleet, name, settings=set, language=language, accept=accept)


@fleet(
    positional=("name",),
    preconnect=True,
    follows=True,
    iterable=("set", "accept"),
    help=_NAME
    | _SET
    | _ACCEPT
    | _LANGUAGE
    | {
        "plan": "Show the plan and exit: 0 if the runbook can run, 3 if it is refused.",
        "yes": "Answer yes to the y/N questions of the runbook's commands.",
    },
)
def run(c, name, set, accept, language="", plan=False, yes=False):
    """Run a runbook step by step.

    Each change shows its plan and asks for confirmation. A manual step waits
    until you mark it as done; without a terminal, the run pauses at that step.
    Use run.resume to continue from any workstation. --yes does not mark manual
    steps as done, answer decisions, or supply typed confirmations.
    Exit codes: 0 done, 3 refused, 20 paused or stopped, 21 a step failed.

      pvefleet runbook.run lost-node
      pvefleet runbook.run guest-from-backup --set guest=100 --plan
    """
    from pvefleet.cli.change import ChangeOptions
    from pvefleet.features.runbooks.run_command import run_runbook as follow

    options = ChangeOptions(plan=plan, yes=yes, accept=tuple(accept), as_json=c.as_json)
    return follow(c.fleet, c.commands, name, settings=set, language=language, options=options)


@fleet(
    name="print",
    positional=("name",),
    reads=True,
    pages=True,
    iterable=("set", "accept"),
    help=_NAME | _SET | _ACCEPT | _LANGUAGE,
)
def print_(c, name, set, accept, language=""):
    """Print a runbook to follow without pvefleet.

    The output is Markdown or HTML, with this cluster's names, addresses and
    native commands. A runbook about a node is printed once for each node,
    unless you select a node with --set.
    Exit codes: 0 printed, 4 a source that the runbook needs could not be read.

      pvefleet runbook.print lost-node --html > lost-node.html
      pvefleet runbook.print split-brain --language fr
    """
    from pvefleet.features.runbooks.list_show_print_command import printable_runbook

    return printable_runbook(c.fleet, name, settings=set, language=language, accept=accept)


@fleet(positional=("name",), connects=False, is_harmless=lambda _arguments: True, help=dict(_NAME))
def lint(c, name=""):
    """Check runbooks for errors.

    Checks that every command, option, node and guest exists, and that both
    languages have the same steps. No node is contacted. Without a name, all
    runbooks are checked. If ShellCheck is installed, it checks the native
    commands; the comment "# shellcheck disable=CODE" in a block silences one
    warning for the file.

    A runbook is a Markdown file. It starts with TOML (+++) or YAML (---) front
    matter that has symptoms, impact and duration, followed by one title (#) and
    its steps (##). A step contains text, list items (if, each, before, ask,
    human, expect, after, within, otherwise), an sh block of pvefleet commands,
    or a console block (NODE# COMMAND). Values are Jinja expressions.
    Exit codes: 0 no errors, 5 errors found.

      pvefleet runbook.lint
    """
    from pvefleet.features.runbooks.lint_command import lint_runbooks as look

    return look(c.fleet, c.commands, name)


@fleet(positional=("name",), preconnect=True, iterable=("set",), help=_NAME | _SET)
def rehearse(c, name, set):
    """Rehearse a runbook on a local lab.

    The lab has the cluster's node names, guests, replication jobs and HA rules.
    The runbook's fault is injected, the runbook is run, and the lab is removed.
    The cluster is only read. The lab requires Linux with user namespaces,
    /dev/fuse, mmdebstrap, and pvefleet's "lab" extra.
    Exit codes: 0 the lab recovered, 3 the lab could not be built, 5 the lab did
    not recover.

      pvefleet runbook.rehearse lost-node --set node=pve02
    """
    from pvefleet.features.runbooks.rehearse_command import rehearse_runbook as on_a_lab

    return on_a_lab(c.fleet, c.commands, name, set)


@fleet(
    reads=True,
    pages=True,
    iterable=("map_storage", "map_bridge"),
    help={
        "lost": "Node whose failure is assumed or, on a standby, the other cluster. The default is each node in turn.",
        "backups": "For a lost cluster: the storage that has its backups. Default: from hosts.toml.",
        "map-storage": "For a lost cluster, OLD=NEW: restore the disks of storage OLD to NEW. Can be repeated.",
        "map-bridge": "For a lost cluster, OLD=NEW: connect the guests to bridge NEW instead of OLD. Can be repeated.",
        "config-backup": "For a lost cluster: a file or directory from cluster.backup that lists its guests.",
    },
)
def drill(c, lost="", backups="", map_storage=None, map_bridge=None, config_backup=""):
    """Show RPO and RTO for a lost node or site.

    For each guest, the drill shows the age of its replica or newest backup, the
    node on which it would start, what would block the recovery, the recovery
    time, and when recovery was last tested. Set the objectives with rpo_seconds
    and rto_seconds in hosts.toml, or with backup_rpo_seconds for a site.
    Exit codes: 0 all objectives are met, 4 an objective is missed, 5 the RPO is
    exceeded more than twofold, or a guest would be lost or cannot be restored.

      pvefleet runbook.drill --lost pve02
      pvefleet runbook.drill --html > drill.html
      pvefleet -H @dr runbook.drill --lost prod
    """
    from pvefleet.features.runbooks.drill_command import run_drill

    return run_drill(
        c.fleet,
        lost,
        backups=backups,
        storages=map_storage or (),
        bridges=map_bridge or (),
        config_backup=config_backup,
    )

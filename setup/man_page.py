"""Generate the manual page from the help of the tasks."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from inspect import cleandoc

from fabfile import ns
from pvefleet.cli.overview import overview
from pvefleet.cli.task_list import TaskHelpReport, task_help
from pvefleet.core.release import VERSION

_CORE_OPTIONS = ("hosts", "identity", "connect-timeout", "alone")
_COMMON = 10
"""An option that at least this many tasks have, with the same help, is described only once."""

_DESCRIPTION = """\
pvefleet runs the native commands on every node of a Proxmox VE cluster, compares the nodes' views, and reports what is
wrong and what to run next. It works without the web interface, the API or quorum. Every change shows a plan first, is
verified afterwards, and can be resumed if it is interrupted.

On a workstation, cluster.discover creates hosts.toml, the list of nodes. On a node, run the single file or the Debian
package as root: pvefleet then finds the other nodes in corosync.conf and logs in with root's SSH key.

  pvefleet cluster.status
  pvefleet node.drain pve02 --plan
  pvefleet explain NOD-E-0001
"""
_VARIABLES = (
    ("PVEFLEET_HOSTS", "The path of hosts.toml."),
    ("PVEFLEET_CLUSTER", "The cluster to use when no node is named."),
    ("PVEFLEET_STATE", "The directory for local run journals."),
    ("PVEFLEET_READ_ONLY", "If set to 1, only reports and plans are allowed."),
)
_FILES = (
    ("~/.config/pvefleet/hosts.toml", "The clusters and their nodes, on a workstation."),
    ("/usr/bin/pvefleet", "The program, as installed by the Debian package."),
    (
        "/usr/local/sbin/pvefleet",
        "The agent's copy, written by node.install. The agent's timer runs it, and PATH finds it first. "
        "After a package upgrade, update it with: /usr/bin/pvefleet node.install",
    ),
    ("/etc/pvefleet/hosts.toml", "Optional: BMCs, policies, and nodes that have not joined yet."),
    ("/var/lib/pvefleet", "Run journals, backups and the black box. Purging the package keeps them."),
)


def man_page(date: str = "") -> str:
    """Return pvefleet(1) as roff."""
    main_help = overview(ns, _CORE_OPTIONS)
    tasks = [task_help(ns[context.name], context) for context in sorted(ns.to_contexts(), key=lambda task: task.name)]
    counts = Counter(option for task in tasks for option in task.options)
    common = sorted(option for option, count in counts.items() if count >= _COMMON)
    common_flags = {flags.split()[0] for flags, _ in common}
    lines = [
        ".nr HY 0",
        f'.TH PVEFLEET 1 "{date}" "pvefleet {VERSION}" "User Commands"',
        ".nh",
        ".ad l",
        ".SH NAME",
        r"pvefleet \- operate Proxmox VE clusters over SSH",
        ".SH SYNOPSIS",
        r"\fBpvefleet\fR [\fB\-H\fR \fINODES\fR] \fICOMMAND\fR [\fIARGUMENTS\fR] [\fIOPTIONS\fR]",
        ".SH DESCRIPTION",
        *_paragraphs(_DESCRIPTION),
        ".SH OPTIONS",
        *_definitions(option for option in main_help.options if option[0].split()[0] not in common_flags),
        '.SS "Options of many commands"',
        "Run a command with \\-\\-help to see which of these it accepts.",
        *_definitions(common),
        ".SH COMMANDS",
        *(line for task in tasks for line in _command(task, common)),
        '.SH "EXIT STATUS"',
        *_definitions(main_help.exit_codes),
        ".SH ENVIRONMENT",
        *_definitions(_VARIABLES),
        ".SH FILES",
        *_definitions(_FILES),
        '.SH "SEE ALSO"',
        r"\fBpvecm\fR(1), \fBha\-manager\fR(1), \fBcorosync.conf\fR(5), \fBssh\fR(1)",
    ]
    return "\n".join(lines) + "\n"


def _command(task: TaskHelpReport, common: list[tuple[str, str]]) -> Iterator[str]:
    yield f'.SS "{_escape(task.usage)}"'
    yield from _paragraphs("\n".join(task.text).replace("\nExit codes:", "\n\nExit codes:"))
    yield from _definitions(option for option in task.options if option not in common)


def _paragraphs(text: str) -> Iterator[str]:
    """Yield *text* as paragraphs. An indented paragraph is an example, and keeps its line breaks."""
    for index, block in enumerate(re.split(r"\n\n+", text.strip("\n"))):
        if index:
            yield ".PP"
        if block.startswith("  "):
            yield from (".RS 2", ".EX", *map(_escape, cleandoc(f"\n{block}").splitlines()), ".EE", ".RE")
        else:
            yield from (_escape(line.strip()) for line in block.splitlines())


def _definitions(rows: Iterable[tuple[str, str]]) -> Iterator[str]:
    for term, text in rows:
        yield from (".TP", rf"\fB{_escape(term)}\fR", _escape(text) or r"\&")


def _escape(text: str) -> str:
    """Escape one line, so that roff prints it literally and its commands can be pasted."""
    special = {"\\": r"\e", "-": r"\-", "'": r"\(aq", '"': r"\(dq", "`": r"\(ga", "~": r"\(ti", "^": r"\(ha"}
    escaped = "".join(special.get(char, char if char.isascii() else rf"\[u{ord(char):04X}]") for char in text)
    return rf"\&{escaped}" if escaped.startswith(".") else escaped

"""RUNS: the change of this tool that holds the node's lease, and what its journal said last. Mostly there is none."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from parsers.errors import ParseError
from pvefleet.core.fingerprint import UNSAID, ClusterFingerprint, read_fingerprint
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source

FOLDER = "/var/lib/pvefleet"
"""Where a node keeps its lease and the journals of runs."""


@dataclass(frozen=True, slots=True)
class HeldRun:
    """A run as one node that holds its lease knows it. What comes from its header is empty without one.

    Attributes:
        run: its name.
        owner: who has it, as ``user@host``.
        cluster: the cluster that the lease was taken in.
        procedure: what an operator typed.
        started: when, UTC ISO 8601 text.
        nodes: the nodes that hold its lease until it is over.
        state: the journal's last word on the run itself, such as ``paused``; ``taken`` while a process has it.
        at: when that was said, UTC ISO 8601 text.
        quiet: seconds since anything was written about it here.
        acts: does a command of it run on the node right now?
    """

    run: str
    owner: str
    quiet: float
    acts: bool = False
    cluster: ClusterFingerprint = UNSAID
    procedure: str = ""
    started: str = ""
    nodes: tuple[str, ...] = ()
    state: str = ""
    at: str = ""


_NAME = "held-run"

# The header may have the names of thousands of guests in it: what nobody asks for here stays there.
_READ = rf"""
cd {FOLDER} 2>/dev/null && [ -s lease ] || exit 0
echo "lease $(cat lease)"
flock -ns lock true || echo acts
for task in tasks/*; do
  [ ! -e "$task/exit" ] || continue
  if [ -e "$task/stat" ]; then
    read -r process more <"$task/stat"
    [ ! -e "/proc/$process" ] || echo acts
  elif [ -e "$task/began" ] && systemctl is-active -q "pvefleet-task-${{task#*/}}"; then
    echo acts
  fi
done
run=runs/$(cut -f 1 lease)
last=lease
if [ -r "$run/header" ]; then
  echo "header $(sed -E 's/"(options|premise)":"([^"\\]|\\.)*",//g' "$run/header")"
fi
if [ -r "$run/journal" ]; then
  last=$run/journal
  echo "said $(grep -E '"step":"".*\}}$' "$run/journal" | tail -n 1)"
fi
echo "quiet $(($(date +%s) - $(stat -c %Y "$last")))"
"""

SOURCES = (Source(_NAME, _READ, 3, quick=True),)


def held_run(answers: Answers) -> Seen[HeldRun | None]:
    """Return the run that holds the node's lease; None where nobody does."""
    return answers.read(_NAME, f"{FOLDER}/lease", _parse)


def _parse(text: str) -> HeldRun | None:
    if not text.strip():
        return None
    found = dict(line.partition(" ")[::2] for line in text.splitlines())
    if "lease" not in found or not found.get("quiet", "").lstrip("-").isdecimal():
        raise ParseError(_NAME, "expected the lease of a run", excerpt=text[:80])
    run, _, owner, cluster = [*found["lease"].split("\t"), "", "", ""][:4]
    header, said = _object(found.get("header", "")), _object(found.get("said", ""))
    return HeldRun(
        run=run,
        owner=owner,
        quiet=float(found["quiet"]),
        acts="acts" in found,
        cluster=read_fingerprint(cluster),
        procedure=str(header.get("procedure", "")),
        started=str(header.get("started", "")),
        nodes=tuple(map(str, header.get("nodes", ()))),
        state=str(said.get("phase", "")),
        at=str(said.get("at", "")),
    )


def _object(text: str) -> dict[str, Any]:
    """Return what a line of JSON holds; nothing where a full disk or a power cut has left a part of it."""
    with suppress(ValueError, RecursionError):
        found = json.loads(text)
        if isinstance(found, dict):
            return found
    return {}


RUNS = ParsedSection("runs", SOURCES, held_run, notes_only=True)
"""The run that holds the node's lease."""

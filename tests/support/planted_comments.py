"""Plant a marker in the free text of an in-memory cluster, and search for the marker in the files of a run."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterator

from pvefleet.core.node_runtime.allow_list.lines import placeholder
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World

MARKER = "hunter2"
_DIGESTS = (hashlib.sha256(text.encode()).hexdigest()[:8] for text in (MARKER, placeholder(MARKER)))
_TRACES = re.compile("|".join((MARKER, *_DIGESTS)))
_SECTION = re.compile(r"^\S+: .*\n(?:\t.*\n)*", re.MULTILINE)


def plant_comments(world: World) -> None:
    """Make :data:`MARKER` the comment of each object that has none, and the password of each VM."""
    ha = world.ha
    ha.resources, ha.rules, ha.groups, world.cfg = (
        text and _SECTION.sub(_with_comment, text) for text in (ha.resources, ha.rules, ha.groups, world.cfg)
    )
    for place, text in world.shared.confs.items():
        password = f"cipassword: {MARKER}\n" if place[1] == "qemu" else ""
        world.shared.confs[place] = f"#{MARKER}\n{password}" + re.sub(r"(?m)^\[\w+\]\n", rf"\g<0>#{MARKER}\n", text)
    world.user_cfg += f"pool:planted:{MARKER}:{','.join(map(str, world.owners))}::\n"
    for listing in world.listings.values():
        for backup in listing:
            backup["notes"] = MARKER


def _with_comment(section: re.Match[str]) -> str:
    return section[0] if "\tcomment " in section[0] else f"{section[0]}\tcomment {MARKER}\n"


def traces_in(text: str) -> list[str]:
    """Return each occurrence of the marker or of its digest, with the text before it."""
    return [text[max(0, found.start() - 60) : found.end()] for found in _TRACES.finditer(text)]


def stored_traces(stage: Stage) -> Iterator[str]:
    """Yield the traces in pvefleet's files on the nodes and the workstations, except in configuration backups."""
    for pattern in ("nodes/*/pvefleet/**/*", "machine-*/**/*", "state/**/*"):
        for path in stage.root.glob(pattern):
            if path.is_file() and "backups" not in path.relative_to(stage.root).parts:
                yield from (f"{path.name}: {trace}" for trace in traces_in(path.read_text(errors="replace")))

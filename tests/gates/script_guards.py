"""Read ``script_guards.txt``, and compare it with the conditions and the behavior of the node scripts."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from pkgutil import resolve_name

import pvefleet
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.features.membership.reset import start_reset
from tests.gates.script_sandbox import Result, run_in_sandbox
from tests.gates.shell_conditions import Condition, find_conditions

TABLE = Path(__file__).with_name("script_guards.txt")
_PRODUCT = Path(pvefleet.__file__).parent
_CHANGE_NOTHING = ("facts/", "transport/ssh/askpass.sh")
_GUARD_KEYS = ("true", "false", "without")
_ROW_KEYS = {"script", "given", "with", "change", "hazard", *_GUARD_KEYS}
_EXEMPTIONS = ("no-guard", "untested")

Paragraph = Sequence[tuple[str, str]]
"""The key and the value of each line."""


def changing_scripts() -> list[str]:
    """Return the product's ``.sh`` files that may change something."""
    names = (path.relative_to(_PRODUCT).as_posix() for path in _PRODUCT.rglob("*.sh"))
    return sorted(name for name in names if not (name.startswith(_CHANGE_NOTHING) or "/sources/" in name))


def load_script(name: str) -> str:
    """Return the text of a ``.sh`` file or of a constant, whose *name* is relative to the package."""
    if name.endswith(".sh"):
        return shell_script("pvefleet", name)
    if name == "features.membership.reset.start_reset":
        return max(start_reset("pve01", (), login_keys=("LOGIN",), onboot_off=(110,)).argv, key=len)
    return resolve_name(f"pvefleet.{name}")


@dataclass(frozen=True)
class Source:
    """A file or a constant with shell code. *fragments* are the other sources, which it may include."""

    name: str
    text: str
    fragments: tuple[str, ...] = ()

    @cached_property
    def conditions(self) -> dict[str, Condition]:
        text = self.text
        for fragment in self.fragments:
            text = text.replace(fragment, " " * (len(fragment) - 1) + "\n")
        return find_conditions(text)

    def resolve(self, name: str) -> str:
        """Return the full name of the condition that has this name, or else of the only one that begins with it."""
        matches = [name] if name in self.conditions else [full for full in self.conditions if full.startswith(name)]
        assert len(matches) == 1, f"[{self.name}] has {len(matches)} conditions that begin with: {name}"
        return matches[0]

    def disable(self, key: str, guard: str) -> str:
        """Return the text without one guard."""
        if key == "without":
            assert self.text.count(guard) == 1, f"[{self.name}] must contain this text once: {guard}"
            return self.text.replace(guard, "")
        return self.conditions[self.resolve(guard)].force(self.text, key == "true")


@dataclass(frozen=True)
class Row:
    """The claim that each of *guards* is needed to keep the script from making *change* under *hazard*.

    Attributes:
        script: the name of the complete script, which includes the source.
        guards: how each guard is disabled, and its name.
    """

    source: Source
    script: str
    given: str
    arguments: str
    change: str
    hazard: str
    guards: tuple[tuple[str, str], ...]

    def problems(self, directory: Path) -> Iterator[str]:
        """Run the script without the hazard, with it, and then with each guard disabled."""
        script = load_script(self.script)
        assert script.count(self.source.text) == 1, f"{self.script} must include {self.source.name} once"

        def run(text: str, hazard: str) -> Result:
            setup = f"{self.given}\n{hazard}"
            return run_in_sandbox(directory, text, setup=setup, arguments=self.arguments, change=self.change)

        if not (result := run(script, "")).changed:
            yield f"the script does not make the change even without the hazard\n{result.log}"
        if (result := run(script, self.hazard)).changed:
            yield f"the script makes the change despite the hazard\n{result.log}"
        for key, guard in self.guards:
            disabled = script.replace(self.source.text, self.source.disable(key, guard))
            if not (result := run(disabled, self.hazard)).changed:
                yield f"the script does not need this guard under the hazard: {guard}\n{result.log}"


@dataclass(frozen=True)
class Section:
    """The rows of one source, and the names of its conditions that have a reason to lack a row."""

    source: Source
    rows: tuple[Row, ...]
    exempt: tuple[str, ...]

    def problems(self) -> Iterator[str]:
        """Yield the conditions that the table does not account for, or that are both tested and exempt."""
        tested = {self.source.resolve(guard) for row in self.rows for key, guard in row.guards if key != "without"}
        exempt = set(map(self.source.resolve, self.exempt))
        for name, condition in self.source.conditions.items():
            if name in tested & exempt:
                yield f"has a row and an exemption: {name}"
            elif condition.may_be_guard and name not in tested | exempt:
                yield f"has neither a row nor an exemption: {name}"


def read_table(text: str) -> dict[str, Section]:
    """Return the sections by the name of their source."""
    _, *parts = re.split(r"^\[(\S+)]\n", re.sub(r"^#.*\n", "", text, flags=re.MULTILINE), flags=re.MULTILINE)
    bodies = dict(zip(parts[::2], parts[1::2], strict=True))
    assert len(bodies) == len(parts) // 2, "a source has two sections"
    texts = {name: load_script(name) for name in bodies}
    return {name: _read_section(_source(name, texts), body) for name, body in bodies.items()}


def _source(name: str, texts: Mapping[str, str]) -> Source:
    return Source(name, texts[name], tuple(text for other, text in texts.items() if other != name))


def _read_section(source: Source, body: str) -> Section:
    defaults, *paragraphs = (
        [(key, value.strip()) for key, _, value in (line.partition(" ") for line in paragraph.splitlines())]
        for paragraph in body.strip().split("\n\n")
    )
    rows = [_read_row(source, [*defaults, *lines]) for lines in paragraphs if lines[0][0] not in _EXEMPTIONS]
    exempt = [name for lines in paragraphs if lines[0][0] in _EXEMPTIONS for _, name in lines[1:]]
    return Section(source, tuple(rows), tuple(exempt))


def _read_row(source: Source, lines: Paragraph) -> Row:
    last = dict(lines)
    guards = tuple(line for line in lines if line[0] in _GUARD_KEYS)
    assert last.keys() <= _ROW_KEYS, f"[{source.name}] has unknown keys: {last.keys() - _ROW_KEYS}"
    assert guards, f"[{source.name}] has a row without a guard"
    given, hazard = ("\n".join(value for key, value in lines if key == wanted) for wanted in ("given", "hazard"))
    return Row(source, last.get("script", source.name), given, last.get("with", ""), last["change"], hazard, guards)

"""Test the lightweight substitutes for standard library modules that let emulated commands start quickly.

They cover the common uses, and load the real module when a caller needs more.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import lab
from tests.support.node_python import NODE_PYTHON

_PROGRAM = """\
from __future__ import annotations
import sys
sys.path.insert(0, sys.argv[1])
from lab.pve import light
light.install()
import argparse, dataclasses, getopt, typing
from typing import ClassVar

@dataclasses.dataclass(frozen=True, slots=True)
class Disk:
    "One."
    name: str
    size: int = 1

assert Disk("a") == Disk("a", 1) != Disk("a", 2)
assert len({Disk("a"), Disk("a", 1), Disk("b")}) == 2
assert dataclasses.replace(Disk("a"), size=2) == Disk("a", 2)
assert dataclasses.asdict(Disk("a")) == {"name": "a", "size": 1}

@dataclasses.dataclass
class Changed:
    "Without one, dataclasses asks inspect for its signature."
    kind: ClassVar[str] = "x"
    number: int = 0

@dataclasses.dataclass(order=True)
class Ordered:
    "One."
    number: int

assert Ordered(1) < Ordered(2)
assert dataclasses.is_dataclass(Ordered)

one = Changed()
one.number = 3
assert one == Changed(3)

@dataclasses.dataclass(slots=True)
class Pool:
    disks: list[Disk] = dataclasses.field(default_factory=list)
    full: bool = dataclasses.field(default=False)

pool = Pool()
pool.disks.append(Disk("a"))
assert Pool() == Pool([]) != pool
assert dataclasses.asdict(pool) == {"disks": [{"name": "a", "size": 1}], "full": False}
assert getopt.getopt(["-a"], "a")[0] == [("-a", "")]
assert {type(sys.modules[name]).__name__ for name in ("dataclasses", "inspect", "typing")} == {
    "Dataclasses", "Inspect", "Typing"
}
import inspect
assert str(inspect.signature(lambda one: one)) == "(one)"
assert type(sys.modules["inspect"]).__name__ == "module"
assert typing.Sequence[int]
assert type(sys.modules["typing"]).__name__ == "module"
"""


def test_lightweight_stdlib_modules_support_dataclasses_and_load_real_ones_on_demand() -> None:
    """The program starts without the `site` module, as the emulated commands do."""
    repo_root = Path(lab.__file__).resolve().parent.parent
    subprocess.run([NODE_PYTHON, "-ISB", "-c", _PROGRAM, str(repo_root)], check=True)

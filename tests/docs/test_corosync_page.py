"""Check that docs/corosync.md lists each totem setting and each action that resolves a configuration difference."""

from __future__ import annotations

from pathlib import Path

from pvefleet.features.corosync.report import Waits
from pvefleet.features.corosync.totem_keys import INTERFACE_KEYS, TOTEM_KEYS
from pvefleet.model.quorum.totem import Applies

PAGE = (Path(__file__).resolve().parents[2] / "docs/corosync.md").read_text(encoding="utf-8")
EFFECT = {Applies.LIVE: "live", Applies.RESTART: "after a restart"}


def section(title: str) -> str:
    return PAGE.partition(f"## {title}\n")[2].partition("\n## ")[0]


def test_corosync_page_lists_every_totem_setting_with_its_values_and_effect() -> None:
    keys = {**TOTEM_KEYS, **{f"interface.N.{name}": key for name, key in INTERFACE_KEYS.items()}}
    expected = [
        f"| `{name}` | {key.meaning} | {key.valid_values} | {EFFECT[key.applies]} |" for name, key in keys.items()
    ]
    assert [line for line in section("Change totem settings").splitlines() if line.startswith("| `")] == expected


def test_corosync_page_has_a_row_for_each_action_that_resolves_a_config_difference() -> None:
    assert section("Compare configurations").count("\n| ") == len(Waits) + 1

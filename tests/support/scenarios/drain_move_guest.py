"""Setup and helpers that tests/migration/test_move_guest.py shares with other tests."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import CONF, DrainWorld, with_storages
from tests.support.ha_world import HaWorld
from tests.support.stage import Stage

_MANAGER = """\
#!/bin/sh
root=$STAGE_NODE/../..
echo "ha-manager $*" >>"$STAGE_ASKED"
echo "got crm command: $2 $3 $4" >>"$root/journal"
if [ -s "$root/refuses" ]; then cat "$root/refuses" >>"$root/journal"; exit 0; fi
read -r lost <"$root/loses"
if [ "$lost" -gt 0 ]; then echo $((lost - 1)) >"$root/loses"; exit 0; fi
echo "service '$3': state changed from 'started' to '$2'  (node = x, target = $4)" >>"$root/journal"
touch "$root/begun"
"""
_JOURNAL = '#!/bin/sh\ncat "$STAGE_NODE/../../journal"\n'


def moves(stage: Stage, _name: str, argv: list[str]) -> None:
    """A guest that HA has begun to move is there ten seconds later."""
    if argv[0] != "ha-manager" or not (stage.root / "begun").exists():
        return
    assert isinstance(stage.world, DrainWorld)
    (stage.root / "begun").unlink()
    _, _, verb, sid, node = argv
    service = stage.world.ha.manager["service_status"][sid]
    service |= {"state": verb, "target": node}

    def arrives() -> None:
        del service["target"]
        service["state"] = "started"
        if not (stage.root / "fails").exists():
            source, vmid = service["node"], int(sid[3:])
            confs = stage.world.shared.confs
            confs[node, "qemu", vmid] = confs.pop((source, "qemu", vmid))
            stage.world[node].vms[vmid] = stage.world[source].vms.pop(vmid)
            service["node"] = node

    stage.later(10.0, arrives)


class HaStage(Stage):
    """A stage on which nothing is ever left behind but in a guest's state."""

    def left_behind(self) -> list[str]:
        """Return nothing."""
        return []


def staged(folder: Path, *, loses: int = 0, refuses: str = "") -> HaStage:
    """100 and 101 run on pve02 under HA; 102, which runs there too, does not know HA."""
    world = with_storages(DrainWorld())
    for vmid in (100, 101, 102):
        world.vm(vmid, "pve02", f"name: vm{vmid}\n{CONF.format(vmid)}", status="running")
    for vmid in (100, 101):
        world.add(f"vm:{vmid}", "pve02")
    stage = HaStage(folder, world, moves)
    for name, text in {"ha-manager": _MANAGER, "journalctl": _JOURNAL, "sleep": "#!/bin/sh\n"}.items():
        (folder / "shims" / name).write_text(text)
        (folder / "shims" / name).chmod(0o755)
    (folder / "journal").touch()
    (folder / "loses").write_text(f"{loses}\n")
    (folder / "refuses").write_text(refuses)
    return stage


def place(stage: Stage, sid: str = "vm:100") -> str:
    assert isinstance(stage.world, HaWorld)
    return str(stage.world.ha.manager["service_status"][sid]["node"])

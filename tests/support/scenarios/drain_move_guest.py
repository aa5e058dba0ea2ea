"""An in-memory cluster whose CRM can execute, lose or refuse a command to migrate an HA guest."""

from __future__ import annotations

from pathlib import Path

from tests.support.drain_stage import SHARED_DISK_CONF, DrainWorld, with_storages
from tests.support.in_memory.world import World
from tests.support.stage import Stage

_HA_MANAGER = """\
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
_JOURNALCTL = '#!/bin/sh\ncat "$STAGE_NODE/../../journal"\n'


def apply_ha_migration(stage: Stage, _name: str, argv: list[str]) -> None:
    """Apply an HA migration that the CRM has accepted. The guest arrives on the target ten seconds later."""
    if argv[0] != "ha-manager" or not (stage.root / "begun").exists():
        return
    assert isinstance(stage.world, DrainWorld)
    (stage.root / "begun").unlink()
    _, _, verb, sid, node = argv
    service = stage.world.ha.manager["service_status"][sid]
    service |= {"state": verb, "target": node}

    def finish_migration() -> None:
        del service["target"]
        service["state"] = "started"
        if not (stage.root / "fails").exists():
            source, vmid = service["node"], int(sid[3:])
            confs = stage.world.shared.confs
            confs[node, "qemu", vmid] = confs.pop((source, "qemu", vmid))
            stage.world[node].vms[vmid] = stage.world[source].vms.pop(vmid)
            service["node"] = node

    stage.call_later(10.0, finish_migration)


class HaMigrationStage(Stage):
    """An in-memory cluster in which a run changes only the state of guests, and so leaves no files behind."""

    def leftover_files(self) -> list[str]:
        """Return an empty list of leftovers."""
        return []


def make_ha_migration_stage(directory: Path, *, loses: int = 0, refuses: str = "") -> HaMigrationStage:
    """Return a cluster with the HA guests 100 and 101 and the non-HA guest 102, all running on pve02.

    The CRM loses the first *loses* commands. If *refuses* is set, it refuses every command with that log message.
    """
    world = with_storages(DrainWorld())
    for vmid in (100, 101, 102):
        world.vm(vmid, "pve02", f"name: vm{vmid}\n{SHARED_DISK_CONF.format(vmid)}", status="running")
    for vmid in (100, 101):
        world.add(f"vm:{vmid}", "pve02")
    stage = HaMigrationStage(directory, world, apply_ha_migration)
    for name, text in {"ha-manager": _HA_MANAGER, "journalctl": _JOURNALCTL, "sleep": "#!/bin/sh\n"}.items():
        (directory / "shims" / name).write_text(text)
        (directory / "shims" / name).chmod(0o755)
    (directory / "journal").touch()
    (directory / "loses").write_text(f"{loses}\n")
    (directory / "refuses").write_text(refuses)
    return stage


def node_of_ha_resource(stage: Stage, sid: str = "vm:100") -> str:
    assert isinstance(stage.world, World)
    return str(stage.world.ha.manager["service_status"][sid]["node"])

"""``qm`` and ``pct``."""

from __future__ import annotations

from lab.pve import arguments, guest_config
from lab.pve.cfs import CommandError
from lab.pve.guests import QEMU
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.programs import guests, ha, restore, snapshots
from tests.support.in_memory.programs.guests import SHUTDOWN_TIMEOUT

_shut_down_without_task = guests.shut_down
"""A restart migration stops the container within its own task, so the task history has no shutdown."""


def qm_or_pct(call: Call) -> Work | str | None:
    stage, world, name = call.stage, call.world, call.name
    (verb, number, *operands), options = arguments.split([token for token in call.argv[1:] if token != "guest"])
    vmid = int(number)
    if (verb, call.argv[0]) in (("create", "qm"), ("restore", "pct")):
        return restore.restore(call, vmid, options.pop("archive", "") or operands[0], options)
    # A command that fails inside its task exits with 255.
    config = guests.own_config(world, name, vmid, code=255 if verb == "start" else 2)
    if verb in ("start", "stop", "shutdown") and world.is_ha_managed(vmid):
        timeout = "0" if verb == "stop" else options.get("timeout", "60")
        sid = world.sid(vmid)
        request = ["set", sid, "--state", "started"] if verb == "start" else ["crm-command", "stop", sid, timeout]
        return ha.ha_manager(Call(stage, name, ["ha-manager", *request]))
    match [verb, *operands]:
        case ["status"]:
            running = "prelaunch" if world.is_paused_for_backup(vmid) else "running"
            return f"status: {running if name in world.nodes_running(vmid) else 'stopped'}"
        case ["config"]:
            return "\n".join(f"{key}: {value}" for key, value in sorted(config.options.items()))
        case ["set"]:
            config = guests.unlocked_config(world, name, vmid)
            before = guest_config.volumes(QEMU, config.options)
            for key in filter(None, options.pop("delete", "").split(",")):
                config.options.pop(key, None)
            config.options |= options
            guest_config.keep_as_unused(QEMU, config.options, before.values())
            guests.save_config(world, name, vmid, config)
        case ["unlock"]:
            config.options.pop("lock", None)
            guests.save_config(world, name, vmid, config)
        case ["start"]:
            guests.start(stage, name, vmid, debug=options.get("debug", config.options.get("debug")) == "1")
        case ["stop" | "shutdown" | "reboot"]:
            return _power_down(call, vmid, options)
        case ["resume"]:
            # QEMU repeats a failed write, and pauses the VM again if the pool is still full.
            state = world.qemu_states.get(vmid)
            if state in ("paused", "prelaunch") or (state == "io-error" and name not in world.pools.full):
                del world.qemu_states[vmid]
        case ["cmd", "fsfreeze-thaw"]:
            if world.qemu_states.get(vmid) == "frozen":
                del world.qemu_states[vmid]
        case ["snapshot", snapshot]:
            return snapshots.create(call, vmid, snapshot, options)
        case ["delsnapshot", snapshot]:
            return snapshots.delete(call, vmid, snapshot, force="force" in options)
        case ["rollback", snapshot]:
            return snapshots.roll_back(call, vmid, snapshot, start=options.get("start") == "1")
        case ["migrate", target]:
            return _migrate(call, vmid, target, options)
        case _:
            return None
    return ""


def _power_down(call: Call, vmid: int, options: dict[str, str]) -> Work:
    stage, world, name, verb = call.stage, call.world, call.name, call.argv[1]
    if name not in world.nodes_running(vmid) and (verb == "reboot" or call.argv[0] == "pct"):
        raise CommandError(f"{guests.label(world, vmid)} {vmid} not running")
    if name in world.nodes_running(vmid) and "skiplock" not in options:
        guests.unlocked_config(world, name, vmid)
    if verb == "stop":
        guests.stop(stage, name, vmid)
        return ""
    force = options.get("forceStop") == "1" or (verb == "reboot" and call.argv[0] == "pct")
    if world.qemu_states.get(vmid) in ("paused", "prelaunch") and not force:
        raise CommandError("VM is paused - cannot shutdown")
    yield from guests.shut_down(stage, name, vmid, float(options.get("timeout", SHUTDOWN_TIMEOUT)), force=force)
    if verb == "reboot":
        world.reboots[vmid] = world.reboots.get(vmid, 0) + 1
        guests.start(stage, name, vmid)
    return ""


def _migrate(call: Call, vmid: int, target: str, options: dict[str, str]) -> Work:
    stage, world, name = call.stage, call.world, call.name
    if world.is_ha_managed(vmid):
        return ha.ha_manager(Call(stage, name, ["ha-manager", "migrate", world.sid(vmid), target]))
    guests.unlocked_config(world, name, vmid)
    is_running = name in world.nodes_running(vmid)
    if is_running and not options.keys() & {"online", "restart"}:
        kind = "VM without --online" if call.argv[0] == "qm" else "container without --online or --restart"
        raise CommandError(f"can't migrate running {kind}", 25)
    if not is_running or call.argv[0] == "qm":
        return (yield from guests.migrate(stage, name, vmid, target))
    yield from _shut_down_without_task(stage, name, vmid, float(options.get("timeout", 180)), force=False)
    try:
        yield from guests.migrate(stage, name, vmid, target)
    except CommandError:
        guests.start(stage, name, vmid)
        raise
    guests.start(stage, target, vmid)
    return ""

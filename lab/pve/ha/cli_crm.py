"""`ha-manager status` and `crm-command`, which only queues a command and does not wait for the CRM to execute it."""

from __future__ import annotations

import sys
import time

from lab.pve import arguments
from lab.pve.cfs import CommandError

from . import crm_commands, schema, status, versions
from .cli_context import Context, Options
from .placement import from_groups, from_rules
from .timing import Timing

MOVE = "ha-manager crm-command {verb} <sid> <node>"
STOP = "ha-manager crm-command stop <sid> <timeout>"
MAINTENANCE = "ha-manager crm-command node-maintenance {verb} <node>"
DISARM, ARM = "ha-manager crm-command disarm-ha <resource-mode>", "ha-manager crm-command arm-ha"


def show(context: Context, _args: list[str], options: Options) -> int:
    """Run `ha-manager status`."""
    inputs = collect_status_inputs(context)
    print("\n".join(status.lines(inputs)))
    for node, lrm_status in inputs.agents.items():
        if lrm_status is None and node in inputs.manager.get("node_status", {}):
            context.error(f"unable to read file '/etc/pve/nodes/{node}/lrm_status'")
    if options.get("verbose", "0") == "1":
        print(status.full(inputs))
    return 0


def collect_status_inputs(context: Context) -> status.Inputs:
    """Collect the inputs of the status report."""
    files, name = context.files, context.settings.name
    manager = files.manager_status()
    nodes = sorted({*files.members(name), *manager.get("node_status", {})})
    resources = files.resources()
    numbers = {sid.partition(":")[2] for sid in {*resources, *manager.get("service_status", {})}}
    owners = {number: owner[0] for number in numbers if (owner := files.owner(number))}
    return status.Inputs(
        node=name,
        quorate=files.is_quorate(),
        now=time.time(),
        old=Timing(context.settings.ha_scale).old,
        manager=manager,
        agents={node: files.lrm_status(node) for node in nodes},
        resources=resources,
        owners=owners,
        shows_fencing=context.at_least(versions.DISARM),
    )


def move(context: Context, verb: str, args: list[str]) -> int:
    """Run `migrate` or `relocate`. The command is queued before any affinity conflict is reported."""
    usage = MOVE.format(verb=verb)
    arguments.check_count(args, usage, least=2)
    sid = schema.sid(args[0], context.files, usage)
    _require_managed(context, sid)
    context.refuse_error_state(sid)
    context.require_quorum()
    context.files.queue(f"{verb} {sid} {args[1]}")
    return _warn_of_affinity(context, verb, sid, args[1])


def _require_managed(context: Context, sid: str) -> None:
    disarm = context.files.manager_status().get("disarm")
    options = context.files.resources().get(sid)
    ignored = options is not None and options.get("state") == "ignored"
    if options is None or ignored or (disarm and disarm["mode"] == "ignore"):
        raise CommandError(f"resource '{sid}' is not HA managed")


def _warn_of_affinity(context: Context, verb: str, sid: str, node: str) -> int:
    resources = context.files.resources()
    affinities = from_rules(context.files.rules())
    if not context.at_least(versions.RULES):
        affinities = from_groups(context.files.groups(), resources)
    services = context.files.manager_status().get("service_status", {})
    for mate in sorted(affinities.positive_peers(sid)):
        print(f"also {verb} resource '{mate}' in positive affinity with resource '{sid}' to target node '{node}'")
    rivals = [rival for rival in sorted(affinities.negative_peers(sid)) if services.get(rival, {}).get("node") == node]
    if rivals:
        reasons = [
            f"- resource '{rival}' on target node '{node}' in negative affinity with resource '{sid}'"
            for rival in rivals
        ]
        raise CommandError("\n".join([f"cannot {verb} resource '{sid}' to node '{node}':", "", *reasons]))
    return 0


def stop(context: Context, args: list[str]) -> int:
    """Queue a `stop` command."""
    arguments.check_count(args, STOP, least=2)
    sid = schema.sid(args[0], context.files, STOP)
    schema.check_integers({"timeout": args[1]}, ("timeout",), STOP)
    _require_managed(context, sid)
    context.refuse_error_state(sid)
    context.require_quorum()
    context.files.queue(f"{crm_commands.STOP} {sid} {args[1]}")
    return 0


def maintenance(context: Context, args: list[str]) -> int:
    """Queue a `node-maintenance enable|disable` command."""
    verb = args[0] if args else ""
    if verb not in ("enable", "disable"):
        raise CommandError("USAGE: ha-manager crm-command node-maintenance <COMMAND> [ARGS]")
    arguments.check_count(args[1:], MAINTENANCE.format(verb=verb), least=1)
    if args[1] not in context.files.members(context.settings.name):
        raise CommandError(f"no such cluster node '{args[1]}'")
    context.require_quorum()
    context.files.queue(f"{crm_commands.ENABLE if verb == 'enable' else crm_commands.DISABLE} {args[1]}")
    return 0


def disarm(context: Context, args: list[str]) -> int:
    """Queue a `disarm-ha freeze|ignore` command."""
    arguments.check_count(args, DISARM, least=1)
    schema.check_choice("resource-mode", args[0], ("freeze", "ignore"), DISARM)
    context.require_quorum()
    context.files.queue(f"{crm_commands.DISARM} {args[0]}")
    return 0


def arm(context: Context, args: list[str]) -> int:
    """Queue an `arm-ha` command."""
    arguments.check_count(args, ARM, least=0)
    context.require_quorum()
    context.files.queue(crm_commands.ARM)
    return 0


def command(context: Context, args: list[str], _options: Options) -> int:
    """Dispatch a subcommand of `crm-command`."""
    verb, *rest = args or [""]
    if verb in (crm_commands.MIGRATE, crm_commands.RELOCATE):
        return move(context, verb, rest)
    table = {"stop": stop, "node-maintenance": maintenance}
    if context.at_least(versions.DISARM):
        table |= {"disarm-ha": disarm, "arm-ha": arm}
    if verb not in table:
        known = [crm_commands.MIGRATE, crm_commands.RELOCATE, *table]
        message = f"ERROR: unknown command 'ha-manager crm-command {verb}'" if verb else "ERROR: no command specified"
        raise CommandError("\n".join([message, *(f"USAGE: ha-manager crm-command {name}" for name in sorted(known))]))
    sys.stdout.flush()
    return table[verb](context, rest)

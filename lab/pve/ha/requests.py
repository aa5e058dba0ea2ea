"""How `qm` and `pct` handle an HA resource: they send a request to HA and return before it is executed."""

from __future__ import annotations

from lab.pve import arguments
from lab.pve.cfs import CommandError
from lab.pve.guests import QEMU, Kind
from lab.pve.layout import NodeSettings

from . import cli
from .cli_context import Context
from .files import Files

_SHUTDOWN_SECONDS = "60"


def request(kind: Kind, argv: list[str]) -> int | None:
    """Turn a start, stop or migrate command into an HA request and return its exit code, or None if HA is not involved.

    Raises:
        CommandError: HA refuses the request, or an HA resource would be destroyed without `--purge`.
    """
    args, options = arguments.split(argv[1:])
    if not args:
        return None
    sid = f"{'vm' if kind is QEMU else 'ct'}:{args[0]}"
    files = Files()
    if not is_managed(files, sid):
        return None
    if argv[0] == "destroy":
        if "purge" not in options:
            raise CommandError(
                f"unable to remove {kind.word} {args[0]} - used in HA resources and purge parameter not set."
            )
        return None
    if argv[0] == "migrate" and len(args) < 2:
        return None
    description, ha_argv = _build_request(argv[0], sid, args, options)
    print(f"Requesting HA {description.format(guest=f'{kind.word} {args[0]}')}", flush=True)
    return cli.run(Context(NodeSettings.load(), files), ha_argv)


def is_managed(files: Files, sid: str) -> bool:
    """An ignored resource is not managed, and neither is any resource while HA is disarmed with `ignore`."""
    options = files.resources().get(sid)
    if options is None or options.get("state") == "ignored":
        return False
    return (files.manager_status().get("disarm") or {}).get("mode") != "ignore"


def _build_request(verb: str, sid: str, args: list[str], options: dict[str, str]) -> tuple[str, list[str]]:
    if verb == "start":
        return "start for {guest}", ["set", sid, "--state", "started"]
    if verb == "migrate":
        return f"migration for {{guest}} to node {args[1]}", ["crm-command", "migrate", sid, args[1]]
    seconds = "0" if verb == "stop" else options.get("timeout", _SHUTDOWN_SECONDS)
    return "stop for {guest}", ["crm-command", "stop", sid, seconds]

"""Log in with the system's ``ssh``: try a node's addresses in order, then the routes through its peers."""

from __future__ import annotations

import queue
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from math import ceil

from pvefleet.core.errors import LocalFailure
from pvefleet.core.errors import UnreachableReason as Reason
from pvefleet.core.inventory import GatewayEntry, Inventory, NodeEntry
from pvefleet.transport.addresses import direct_addresses
from pvefleet.transport.debug_log import log_action
from pvefleet.transport.local import LocalNode
from pvefleet.transport.local_failure import cannot_start
from pvefleet.transport.ssh.failures import (
    FINAL_REASONS,
    TIMEOUT_FAILURES,
    LoginFailure,
    LoginStage,
    key_unknown,
    unreachable,
)
from pvefleet.transport.ssh.known_hosts import HostKey, KnownHosts
from pvefleet.transport.ssh.login_prompts import last_prompt_activity, with_prompts
from pvefleet.transport.ssh.master import SshMaster, SshRoute
from pvefleet.transport.ssh.openssh import Hop, UserConfig, hops_to
from pvefleet.transport.ssh.user_config import PROXY_COMMAND, resolve_entry, ssh_keywords

_HEAD_START = 0.5
"""Seconds for which an address is tried alone before the next address is tried as well."""
_SLOW_HEAD_START = 2.0
"""The same, while an attempt waits for a proxy or for the banner of a busy sshd."""
_TICK = 0.1
_NOT_FOUND = 127

Detours = Callable[[], Sequence[SshRoute] | None]
"""Returns routes through peers, an empty sequence to be called again, or None if there are none."""


def direct_routes(entry: NodeEntry, inventory: Inventory) -> tuple[SshRoute, ...]:
    """Return the routes to the addresses of *entry*, through its gateway or proxy if it has one."""
    jump_hosts = hops_to(entry.gateway, inventory, {}) if entry.gateway else ()
    target = Hop(entry.name, entry.endpoint, entry.user, entry.identity, entry.host_keys)
    addresses = direct_addresses(entry)
    if entry.openssh is None:
        return tuple(SshRoute((*jump_hosts, replace(target, endpoint=address))) for address in addresses)
    keywords = ssh_keywords()
    jump_hosts = tuple(replace(hop, config=UserConfig(hop.endpoint.host, keywords)) for hop in jump_hosts)
    config = UserConfig(entry.openssh.host, keywords, entry.openssh.port, proxy=entry.proxy or "")
    if entry.proxy == PROXY_COMMAND and entry.direct:
        # The command may ignore the address, or accept only its own names.
        addresses = (entry.endpoint, *entry.alternatives)
    targets = (
        replace(target, endpoint=address, config=replace(config, keeps_address=address == entry.endpoint))
        for address in addresses
    )
    return tuple(SshRoute((*jump_hosts, hop)) for hop in targets)


def log_in(
    entry: NodeEntry,
    inventory: Inventory,
    known: KnownHosts,
    seconds: float,
    *,
    detours: Detours = lambda: None,
    key_only: bool = False,
) -> SshMaster:
    """Return the first master that logs in to the node. Raise Unreachable if none does.

    With *key_only*, return the first process that receives the node's host key.
    """
    if entry.openssh and not (key_only or entry.host_keys or known.keys(entry.name)):
        raise unreachable(entry.name, [("", key_unknown(known))])
    waiting, started = deque(direct_routes(entry, inventory)), time.monotonic()
    prompts_for = entry.cluster if entry.openssh and entry.openssh.prompts else None

    def deadline() -> float:
        return max(started, last_prompt_activity()) + seconds

    # Another node may still be reachable when this node's proxy has failed.
    final_reasons = FINAL_REASONS - {Reason.GATEWAY} if entry.proxy else FINAL_REASONS
    finished: queue.SimpleQueue[SshMaster] = queue.SimpleQueue()
    failures: dict[str, LoginFailure] = {}
    running: list[SshMaster] = []
    retried: list[SshRoute] = []
    may_have_detours = True
    try:
        while (waiting or running or may_have_detours) and (remaining := deadline() - time.monotonic()) > 0:
            if not any(_delays_others(master, seconds) for master in running):
                # A peer's silence must not be taken for that of a gateway that has not been logged in to.
                at_gateway = entry.gateway and any(master.log.stage <= LoginStage.GATEWAY for master in running)
                if may_have_detours and not (waiting or at_gateway):
                    routes = detours()
                    waiting.extend(routes or ())
                    may_have_detours = routes is not None and not routes
                if waiting:
                    route = waiting.popleft()
                    running.append(SshMaster(route, known, finished.put, key_only=key_only, prompts_for=prompts_for))
                    failures.setdefault(running[-1].via, running[-1].failure)
                elif not (running or may_have_detours):
                    break
            try:
                master = finished.get(timeout=min(remaining, _TICK))
            except queue.Empty:
                continue
            running.remove(master)
            result = "connected" if master.ready else f"error: {master.failure.text}"
            log_action(entry.name, f"connect {master.via}", result, master.started)
            if master.ready:
                return master
            failures[master.via] = failure = master.failure
            if failure.reason is Reason.NOT_TRIED:
                raise LocalFailure(failure.text, hint=failure.hint)
            if failure.reason in final_reasons:
                break
            if failure.reason is Reason.CLOSED and entry.openssh and master.route not in retried:
                # sshd drops connections at random when it reaches MaxStartups.
                retried.append(master.route)
                waiting.append(master.route)
        failures |= {master.via: master.failure for master in running}
        if entry.direct and not failures:
            raise unreachable(entry.name, [("", TIMEOUT_FAILURES[LoginStage.CONNECTING])])
        raise unreachable(entry.name, list(failures.items()))
    except OSError as error:
        raise cannot_start("ssh", error) from error
    finally:
        for unfinished in running:
            result = "abandoned" if time.monotonic() < deadline() else f"error: {unfinished.failure.text}"
            log_action(entry.name, f"connect {unfinished.via}", result, unfinished.started)
            unfinished.close()


def _delays_others(master: SshMaster, seconds: float) -> bool:
    """Check whether the next route has to wait. After a banner, other addresses would only lead to the same sshd."""
    slow = master.log.stage in (LoginStage.GATEWAY, LoginStage.GREETING)
    head_start = max(_HEAD_START, min(_SLOW_HEAD_START, seconds / 3.5)) if slow else _HEAD_START
    return master.log.has_banner or time.monotonic() - master.started < head_start


def fetch_key_with_ssh(entry: NodeEntry, inventory: Inventory, known: KnownHosts, seconds: float) -> HostKey:
    """Return the host key that the node presents over the route in the user's ssh configuration. It is not verified."""
    (master,) = with_prompts([partial(log_in, resolve_entry(entry), inventory, known, seconds, key_only=True)])
    with closing(master):
        keys = master.presented_keys()
    if not keys:
        raise unreachable(entry.name, [(master.via, LoginFailure(Reason.NOT_TRIED, "ssh did not store the host key"))])
    return keys[0]


def scan_host_key(entry: NodeEntry | GatewayEntry, seconds: float, pinned: Sequence[HostKey] = ()) -> HostKey:
    """Return a host key of *entry*: the key that its cluster knows, a *pinned* key, or the key that ssh prefers."""
    endpoint = entry.endpoint
    argv = ("ssh-keyscan", "-T", str(ceil(seconds)), "-p", str(endpoint.port), "--", endpoint.host)
    result = LocalNode(entry.name).run(argv, timeout=seconds + 2)
    if result.exit == _NOT_FOUND:
        raise cannot_start("ssh-keyscan", FileNotFoundError("it is not installed"))
    lines = result.text.splitlines()
    offered = [
        HostKey(entry.name, fields[1], fields[2])
        for fields in map(str.split, lines)
        if len(fields) == 3 and fields[0] != "#"
    ]
    if not offered:
        raise unreachable(entry.name, [(str(endpoint), TIMEOUT_FAILURES[LoginStage.CONNECTING])])
    known = entry.host_keys if isinstance(entry, NodeEntry) else ()
    pins = {pin.text for pin in pinned}
    return max(offered, key=lambda key: (key.text in known, key.text in pins, key.type == "ssh-ed25519", key.text))

"""Can one node reach another as a migration or replication does?

Proxmox VE logs in as root at the target's address in /etc/pve/.members. If datacenter.cfg sets a network, Proxmox VE
asks for the target's only address in that network, and logs in again there.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from pvefleet.core.advice import Effect, Fix, manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.node import TRANSFERS_WOULD_FAIL
from pvefleet.facts.demand import ask
from pvefleet.facts.host.health import HOST_KEY
from pvefleet.facts.observation import Problem, ProblemKind, Seen, polled
from pvefleet.facts.pve.node_logins import MIGRATION, REPLICATION, NodeLogin
from pvefleet.features.guests.placement.fit import Obstacle
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.ssh_trust import host_key_findings
from pvefleet.model.unread_sources import doubt_notes

_KEY = "/root/.ssh/id_rsa"


def transfer_findings(
    cluster: Cluster, pairs: Iterable[tuple[str, str]], purpose: str = MIGRATION
) -> Iterator[Finding]:
    """Yield the findings of a plan about these pairs of source and target. An untested path blocks nothing."""
    found = (finding for pair in sorted(set(pairs)) for finding in _pair_findings(cluster, *pair, purpose))
    return iter(dict.fromkeys(found))


def transfer_obstacles(cluster: Cluster, source: str, target: str, purpose: str) -> Iterator[Obstacle]:
    """Yield why a MIGRATION or REPLICATION from *source* to *target* is known to fail."""
    if obstacle := network_obstacle(cluster, source, target, purpose):
        yield obstacle
    for login in _logins(cluster, source, target, purpose):
        if login.status and not login.timed_out:
            why = f"{source} cannot log in to {target} at {login.address}"
            cause, fix = _login_failure(source, cluster.node(target), login)
            yield Obstacle(f"{why}: {cause}", fix=fix, error=cause, summary=why)
        elif login.greeting:
            why = f"root's shell on {target} prints text into the data that {source} reads: {login.greeting}"
            edit = manual_step(f"Make /root/.bashrc on {target} print nothing unless the shell is interactive")
            show = native_step(f"Find the lines on {target}", "grep -nowE 'echo|printf|cat' /root/.bashrc", node=target)
            yield Obstacle(why, fix=(edit, show))


@cached_per_facts
def network_obstacle(cluster: Cluster, source: str, target: str, purpose: str) -> Obstacle | None:
    """Check that *target* has exactly one address in the network that the datacenter.cfg of *source* sets."""
    here, there = (cluster.node(name).transfer_networks.or_none for name in (source, target))
    if not (here and there and (network := here.network_for(purpose))):
        return None
    if len(addresses := there.addresses_in(network)) == 1:
        return None
    setting = purpose if purpose in here.configured else MIGRATION
    has = f"{len(addresses)} addresses ({', '.join(addresses)})" if addresses else "no address"
    fix = (
        manual_step(f"Give {target} exactly one address in {network}, or change {setting} in /etc/pve/datacenter.cfg"),
        native_step(f"Show the addresses on {target}", "ip -brief address show", node=target),
    )
    return Obstacle(f"{target} has {has} in the {setting} network {network}", fix=fix)


def transfer_network_findings(cluster: Cluster, source: str, target: str) -> Iterator[Finding]:
    """Yield a finding for each network of *source* in which *target* cannot receive guests."""
    obstacles = (network_obstacle(cluster, source, target, purpose) for purpose in (MIGRATION, REPLICATION))
    for obstacle in dict.fromkeys(filter(None, obstacles)):
        yield TRANSFERS_WOULD_FAIL.finding(target, obstacle.why, fix=obstacle.fix)


def _pair_findings(cluster: Cluster, source: str, target: str, purpose: str) -> Iterator[Finding]:
    here, there = cluster.responding_node(source), cluster.responding_node(target)
    if here is None or there is None or here is there:
        return
    ask(HOST_KEY)
    if outdated_key := tuple(host_key_findings(there)):
        yield from outdated_key
    elif obstacle := next(transfer_obstacles(cluster, source, target, purpose), None):
        yield TRANSFERS_WOULD_FAIL.finding(target, obstacle.why, fix=obstacle.fix)
    elif why := _why_untested(here, tuple(_logins(cluster, source, target, purpose))):
        problem = Problem(ProblemKind.FAILED, why)
        yield from doubt_notes(here, (Seen(f"the result of an SSH login to {target}", problem=problem),))
    yield from doubt_notes(here, polled(here.peer_logins, here.transfer_networks))
    yield from doubt_notes(there, polled(there.transfer_networks))


def _why_untested(source: ClusterNode, logins: Sequence[NodeLogin]) -> str:
    if not logins and source.peer_logins.is_read:
        return "/etc/pve/.members has no online address for that node"
    return "the login timed out" if any(login.timed_out for login in logins) else ""


def _logins(cluster: Cluster, source: str, target: str, purpose: str) -> Iterator[NodeLogin]:
    here = cluster.node(source)
    networks = here.transfer_networks.or_none
    used = ("", networks.network_for(purpose) if networks else "")
    name = cluster.names.in_cluster(target)
    return (login for login in here.peer_logins.or_else(()) if login.node == name and login.network in used)


def _login_failure(source: str, node: ClusterNode, login: NodeLogin) -> tuple[str, Fix]:
    """Return the part of the login that fails, and its fix."""
    target, error, networks = node.name, login.error or f"exit status {login.status}", node.transfer_networks.or_none
    publish = native_step(f"Renew the SSH keys and links of the cluster on {target}", "pvecm updatecerts", node=target)
    if networks and login.address not in networks.addresses:
        return f"{target} does not have that address, which pve-cluster took from /etc/hosts when it started", (
            manual_step(f"Correct the address of {node.pve_name} in /etc/hosts on {target}"),
            native_step(
                f"Then publish the address, on {target}",
                "systemctl restart pve-cluster",
                node=target,
                effect=Effect.RESTARTS_UNIT,
            ),
        )
    if f'Load key "{_KEY}": bad permissions' in error:
        protect = native_step(f"Protect the key on {source}", f"chmod 600 {_KEY}", node=source)
        return f"ssh ignores {_KEY} on {source}, because other users can access the file", (protect,)
    if f'Load key "{_KEY}"' in error:
        command = f"mv -b {_KEY} {_KEY}.damaged && ssh-keygen -q -t rsa -b 4096 -N '' -f {_KEY} && pvecm updatecerts"
        return f"{_KEY} on {source} is damaged", (native_step(f"Replace the key on {source}", command, node=source),)
    if "Host key verification failed" in error:
        return "the host key is unknown or has changed", (publish,)
    show = "sshd -T | grep -E '^(port|listen|permitroot|pubkeyauthentication|authorizedkeysfile|(allow|deny)[ug])'"
    settings = native_step(f"Show the settings of sshd on {target}", show, node=target)
    if "Permission denied" in error:
        return f"{target} rejects root's key", (
            native_step(f"Publish the key, on {source}", "pvecm updatecerts", node=source),
            publish,
            manual_step(f"allow root to log in to {target} with a key", condition="If the login still fails"),
            settings,
        )
    if "Connection refused" in error:
        return error, (
            manual_step(f"Make sshd on {target} listen on the address and port that {source} uses"),
            settings,
        )
    test = f"ssh -v -o BatchMode=yes -o HostKeyAlias={node.pve_name} root@{login.address} true"
    repeat = native_step(f"Repeat the login on {source}", test, node=source)
    if "Connection reset by" in error or "Connection closed by" in error:
        return f"sshd on {target} closes the connection before the login", (
            manual_step(f"Wait a minute, because sshd may block {source} after failed logins (PerSourcePenalties)"),
            repeat,
            native_step(
                f"read the log of sshd on {target}",
                "journalctl -u ssh -n 20",
                node=target,
                condition="If the login still fails",
            ),
        )
    return error, (
        manual_step(f"Check the route and the firewall from {source} to {login.address}, and /root/.ssh/config"),
        repeat,
    )

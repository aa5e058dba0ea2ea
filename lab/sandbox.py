"""The lab's sandbox process, which runs in new namespaces, builds the lab and serves requests until it stops.

``lab.launch`` starts it as ``unshare … python -m lab.sandbox CONFIG``. CONFIG is a JSON object with ``spec``, the
directories ``rootfs``, ``image``, ``cgroup`` and ``state``, the pipe descriptors ``report`` and ``owner``, and
``listeners``. Each listener is a node name, a link and a descriptor; the link is ``lab.launch.BMC`` for the node's BMC.

The process writes JSON lines to ``report``: ``{"progress": …}``, then ``{"ready": true}`` or ``{"error": …}``. It exits
when ``owner`` reaches end of file, unless it has read a byte from it first, which detaches the lab.
"""

from __future__ import annotations

import json
import os
import socket
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from lab import (
    ceph_cluster,
    diagnosis,
    formation,
    guests,
    hardware,
    limits,
    mounts,
    qnetd,
    samples_ha,
    samples_replication,
    staged_start,
)
from lab.control import Server
from lab.errors import LabError, TimedOut
from lab.forward import Forwarder, Route
from lab.launch import BMC
from lab.machine import Machine
from lab.node import INIT
from lab.own_kernel import samples as kernel_samples
from lab.own_kernel.install import install as install_own_kernel
from lab.pve.layout import STORAGE_VM_IMAGE
from lab.pve.storage_vm.service import BOOT_TIMEOUT
from lab.site import Site
from lab.spec import LINKS, MAX_SMALL_LAB_NODES, LabSpec
from lab.state import StateDir

_KERNEL_BOOT_SECONDS = 300.0


def main() -> None:
    """Run as PID 1 of the sandbox: reap orphaned processes, and exit when the worker process exits."""
    config = json.loads(sys.argv[1])
    worker = os.fork()
    if worker:
        while True:
            reaped_pid, status = os.wait()
            if reaped_pid == worker:
                os._exit(os.waitstatus_to_exitcode(status) & 255)
    try:
        _run_worker(config)
    except BaseException:
        traceback.print_exc()
    os._exit(1)


def _run_worker(config: dict[str, Any]) -> None:
    state_dir, spec = StateDir(Path(config["state"])), LabSpec(**config["spec"])
    stopped = threading.Event()
    threading.Thread(target=_watch_owner, args=(config["owner"], stopped), daemon=True).start()
    threading.Thread(target=_build_and_report, args=(config, state_dir, spec, stopped), daemon=True).start()
    stopped.wait()
    state_dir.control.unlink(missing_ok=True)
    os._exit(0)


def _watch_owner(owner: int, stopped: threading.Event) -> None:
    if not os.read(owner, 1):
        stopped.set()


def _build_and_report(config: dict[str, Any], state_dir: StateDir, spec: LabSpec, stopped: threading.Event) -> None:
    """Build the lab and report the result on the ``report`` pipe. An error stops the lab."""
    with os.fdopen(config["report"], "w", buffering=1) as report:

        def send(**message: Any) -> None:
            print(json.dumps(message), file=report)

        try:
            _build(config, state_dir, spec, stopped, send)
            send(ready=True)
        except LabError as error:
            send(error=str(error))
            stopped.set()
        except Exception as error:
            traceback.print_exc()
            send(error=f"{error!r} (details in {state_dir.log})")
            stopped.set()


def _build(config: dict[str, Any], state_dir: StateDir, spec: LabSpec, stopped: threading.Event, send: Any) -> None:
    from lab.pve.install import install as install_node

    if spec.nodes > MAX_SMALL_LAB_NODES:
        limits.forbid_raised_priority()
    limits.raise_open_file_limit()
    mounts.make_private()
    mounts.mount("tmpfs", state_dir.mount_point, 0, "mode=755,size=1m")
    os.chdir(state_dir.mount_point)
    rootfs = Path("rootfs")
    rootfs.mkdir()
    mounts.bind(config["rootfs"], rootfs)
    # The `ip` command in the root file system needs /proc to find a network namespace by PID.
    mounts.bind("/proc", rootfs / "proc")

    addresses = {(node.name, link): node.address(link) for node in (*spec.members, spec.qnetd) for link in LINKS}
    listeners = [(node, link, socket.socket(fileno=descriptor)) for node, link, descriptor in config["listeners"]]
    routes = [Route(node, link, addresses[node, link], listener) for node, link, listener in listeners if link != BMC]
    forwarder = Forwarder(routes)
    site = Site(spec, rootfs=rootfs, forwarder=forwarder, cgroup=Path(config["cgroup"]) if spec.systemd else None)
    site.build()
    site.add_bmcs({node: listener for node, link, listener in listeners if link == BMC}, state_dir)
    public_key = formation.make_identity(next(iter(site.machines.values())), state_dir)
    formation.install(site, partial(install_node, systemd=spec.boots_systemd), public_key, state_dir)
    if spec.kernel:
        site.on_all(lambda machine: install_own_kernel(machine.root, rootfs, machine.spec.id))
    if spec.zfs:
        site.on_all(partial(_add_storage_vm, image=config["image"]))
    if not spec.blank:
        formation.configure(site)
    deferred_units = staged_start.defer_units(site) if spec.nodes > MAX_SMALL_LAB_NODES and not spec.blank else ()
    send(progress=f"created {'1 disk' if spec.nodes == 1 else f'{spec.nodes} disks'} and the network switch")
    operations: dict[str, Callable[..., Any]] = {
        **site.operations(),
        "settle": partial(formation.wait_ready, site),
        "qnetd": partial(qnetd.ensure, site, state_dir),
        "down": stopped.set,
    }
    Server(state_dir.control, operations, site.enter).start()
    # Boot all nodes at once, because each node that joins later forces a membership change on all others.
    site.on_all(Machine.plug_in)
    site.on_all(Machine.switch_on)
    hardware.start_monitor(site)
    forwarder.start()
    send(progress="the node is booting" if spec.nodes == 1 else f"{spec.nodes} nodes are booting")
    try:
        if spec.zfs:
            versions = site.on_all(_wait_for_pool)
            send(progress=f"the storage VMs run OpenZFS {versions[0]}")
        _wait_for_cluster(
            site, deferred_units, send, limit=_KERNEL_BOOT_SECONDS if spec.kernel else 60.0 + 3 * spec.nodes
        )
    except LabError as error:
        raise LabError(f"{error}; {diagnosis.write_report(site, state_dir.diagnosis)}") from None
    if not spec.blank:
        send(progress="the cluster has formed: quorate, all links connected, /etc/pve writable")
        guest_count = guests.create(site)
        send(progress=f"created {guest_count} guests")
        sample_steps = {samples_replication.make: "guests with a replica"}
        if spec.has_ha_guests:
            sample_steps[samples_ha.protect] = "guests managed by HA"
        # Both steps spend most of their time waiting for other nodes, so they run in parallel.
        with ThreadPoolExecutor() as pool:
            for count, label in zip(
                pool.map(lambda make: make(site), sample_steps), sample_steps.values(), strict=True
            ):
                if count:
                    send(progress=f"{label}: {count}")
    if spec.kernel:
        send(progress="the node has booted its own kernel")
        site.on_all(kernel_samples.create)
        send(progress="created the storages and the guests")
    if spec.ceph:
        send(progress="setting up Ceph")
        ceph_cluster.create(site, state_dir.diagnosis)
        send(progress=f"Ceph is healthy, with {spec.nodes * spec.ceph} OSDs")


def _add_storage_vm(machine: Machine, image: str) -> None:
    from lab.pve.install import install_storage_vm

    install_storage_vm(machine.root)
    target = machine.root / STORAGE_VM_IMAGE.relative_to("/")
    target.mkdir()
    mounts.bind(image, target)


def _wait_for_pool(machine: Machine) -> str:
    """Wait until the node's storage VM has booted, and return its OpenZFS version."""
    result = machine.run([*INIT[:2], "storage_vm.service", "wait"], timeout=BOOT_TIMEOUT + 30)
    if result.returncode:
        raise LabError(f"{machine.spec.name}: {result.stderr.decode(errors='replace').strip()}")
    return (machine.root / STORAGE_VM_IMAGE.relative_to("/") / "zfs-version").read_text().strip()


def _wait_for_cluster(site: Site, deferred_units: tuple[str, ...], send: Any, *, limit: float) -> None:
    """Wait until all nodes are ready. In a staged start, first start the *deferred_units*."""
    if deferred_units:
        staged_start.bring_up(site, deferred_units, _membership_problem, limit=limit)
        send(progress="all nodes are corosync members and run pmxcfs")
    formation.wait_ready(site, limit=limit)
    # A staged start does not run pve-guests.service.
    if not deferred_units:
        formation.wait_for_startall(site, limit=limit)


def _membership_problem(machine: Machine, nodes: int) -> str:
    try:
        return formation.votes_problem(machine, nodes)
    except TimedOut as error:
        return f"does not respond: {error}"


if __name__ == "__main__":
    main()

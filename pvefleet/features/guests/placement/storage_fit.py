"""Does storage.cfg let a node use a volume? Proxmox VE checks this before it migrates a guest or touches a snapshot."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from shlex import join

from parsers.storage_cfg import Storage
from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.placement.fit import Need, Obstacle
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster


@dataclass(frozen=True, slots=True)
class NodeStorages:
    """The storage definitions, as they apply to *node*, whose name in the cluster is *pve_name*."""

    defined: Mapping[str, Storage]
    node: str
    pve_name: str

    def obstacle(self, key: str, name: str, content: str = "") -> Obstacle | None:
        """Return why the option *key* cannot use the storage *name*. A *content* type must be allowed on it."""
        storage, where = self.defined.get(name), f"{key} is on storage {name}, which"
        if storage is None:
            fix = (
                pvefleet_step("Look for its former definition", TaskCall("cluster.changes", self.node)),
                manual_step(f"Define storage {name} again in /etc/pve/storage.cfg"),
            )
            return Obstacle(f"{where} is not defined", Need.STORAGE, (name,), fix)
        if storage.disabled:
            why, condition, option = "is disabled", f"If storage {name} is ready for use", ("--disable", "0")
        elif storage.nodes and self.pve_name not in storage.nodes:
            why, condition = f"is not enabled on {self.node}", f"If storage {name} exists on {self.node}"
            option = ("--nodes", ",".join((*storage.nodes, self.pve_name)))
        # Only a manually written definition lacks the content types. Their default depends on the plugin.
        elif content and storage.content and content not in storage.content:
            why, condition = f"does not allow the content type {content}", f"To allow {content} on storage {name}"
            option = ("--content", ",".join(kind for kind in (*storage.content, content) if kind != "none"))
        else:
            return None
        command = join(("pvesm", "set", name, *option))
        step = native_step(f"run on {self.node}", command, node=self.node, condition=condition)
        return Obstacle(f"{where} {why}", Need.STORAGE, (name,), (step,))


@cached_per_facts
def node_storages(cluster: Cluster, node: str) -> NodeStorages | None:
    """Return the storages of *node*, or None if storage.cfg was not read."""
    defined = cluster.storages.or_none
    pve_name = cluster.names.in_cluster(node)
    return None if defined is None else NodeStorages(defined, node, pve_name)

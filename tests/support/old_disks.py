"""Which volumes guest 100 of a walk's site is attached to."""

from tests.support.in_memory.state.pools import DATA


def disks(site, node):
    """Return the volume behind each disk option of the guest."""
    options, world = site.model.config(100).options, site.model
    volumes = {key: value.partition(",")[0] for key, value in options.items() if key.startswith("scsi")}
    return {
        key: world.plain_volumes.get((node, volume)) or world.pools.volumes[node][f"{DATA}/{volume.partition(':')[2]}"]
        for key, volume in volumes.items()
    }


def assert_runs_on_old_disks(site, old):
    assert list(site.model.nodes_running(100)) == ["pve03"], "\n".join(site.log)
    assert {key: id(volume) for key, volume in disks(site, "pve03").items()} == {key: id(old[key]) for key in old}

"""Check the kernel that the next boot uses, the boot loader's menus, and the space for the next kernel."""

from __future__ import annotations

from collections.abc import Iterator

from pvefleet.core.advice import Fix, manual_step, native_step
from pvefleet.core.finding import Finding
from pvefleet.core.findings.boot import BOOT_SPACE_LOW, KERNEL_INCOMPLETE, LOADER_BROKEN, LOADER_OUT_OF_SYNC
from pvefleet.core.formatting import size
from pvefleet.facts.host.next_boot import NextBoot
from pvefleet.features.diagnosis.sources.boot_files import INITRD, KERNEL, BootFiles, BootMenu

_GRUB_BYTES = 8 << 20
"""The space that an update of GRUB and its shim needs on a mounted ESP."""
_UPDATE_GRUB = (native_step("Regenerate the boot menu on {subject}", "update-grub", node="{subject}"),)
_REINSTALL_KERNEL = (
    native_step(
        "Reinstall the kernel on {subject}", "apt install --reinstall proxmox-kernel-{kernel}-signed", node="{subject}"
    ),
)
_INSTALL_KERNEL = (
    native_step(
        "Install a kernel on {subject}", "apt install --reinstall proxmox-default-kernel {package}", node="{subject}"
    ),
)
_INSTALL_GRUB = (native_step("Install GRUB on {subject}", "apt install --reinstall grub-efi-amd64", node="{subject}"),)
_UPDATE_FALLBACK = (
    native_step(
        "Make upgrades update it, on {subject}",
        "echo 'grub-efi-amd64 grub2/force_efi_extra_removable boolean true' | debconf-set-selections",
        node="{subject}",
    ),
    *_INSTALL_GRUB,
)
_CHECK_ESPS = (
    manual_step(
        "Initialize the ESP of a replaced disk with proxmox-boot-tool init, and drop the old UUID with "
        "proxmox-boot-tool clean"
    ),
    native_step("List the ESPs on {subject}", "proxmox-boot-tool status", node="{subject}"),
)


def next_kernel(boot: NextBoot, files: BootFiles | None) -> str:
    """Return the default kernel of the boot menus if they agree on one, and otherwise the pinned or newest kernel."""
    defaults = {menu.default for menu in files.menus if not menu.error} if files else set()
    return (defaults.pop() if len(defaults) == 1 else "") or boot.kernel


def kernel_findings(node: str, boot: NextBoot, files: BootFiles) -> Iterator[Finding]:
    """Yield a finding if a file of the next kernel is missing. A container has neither kernels nor a boot loader."""
    kernel = next_kernel(boot, files)
    # The ESPs have their own copies, which the boot menu's check covers.
    on_esps = any(menu.esp for menu in files.menus)
    if not boot.installed:
        if files.menus:
            package = f"proxmox-kernel-{boot.running}-signed"
            message = f"{node} has no kernel in /boot"
            yield KERNEL_INCOMPLETE.finding(node, message, fix=_INSTALL_KERNEL, package=package)
    elif kernel not in boot.installed and not on_esps:
        return
    elif kernel not in files.modules or not (on_esps or files.images.get(KERNEL + kernel)):
        missing = "modules" if kernel not in files.modules else "image"
        message = f"{node} would boot kernel {kernel}, which has no {missing}"
        yield KERNEL_INCOMPLETE.finding(node, message, fix=_REINSTALL_KERNEL, kernel=kernel)
    elif not on_esps and not files.images.get(INITRD + kernel):
        message = f"{node} would boot kernel {kernel}, which has no initrd"
        evidence = [f"/boot/{INITRD}{kernel} is missing or empty", f"{size(files.free)} free in /boot"]
        yield KERNEL_INCOMPLETE.finding(node, message, evidence, kernel=kernel)


def menu_findings(node: str, boot: NextBoot, files: BootFiles) -> Iterator[Finding]:
    """Yield the findings about the boot menus. A failure is certain only if every menu has it."""
    readable = [menu for menu in files.menus if not menu.error]
    fix: Fix = () if any(menu.esp for menu in files.menus) else _UPDATE_GRUB
    if boot.installed and not files.images.get(INITRD + boot.kernel):
        # Neither a refresh nor update-grub helps without the initrd.
        fix = KERNEL_INCOMPLETE.fix
    broken = [f"{_place(menu)}: {fault}" for menu in readable if (fault := _fault(menu))]
    outdated = [
        f"{_place(menu)}: {difference}"
        for menu in readable
        if not _fault(menu) and (difference := _difference(menu, boot, files))
    ]
    if broken and len(broken) == len(files.menus):
        if not any(kernel_findings(node, boot, files)):
            message = f"the boot loader of {node} cannot start its default kernel"
            yield LOADER_BROKEN.finding(node, message, broken, fix=fix, kernel=boot.kernel)
    elif broken or outdated:
        message = f"the boot loader of {node} is out of sync with /boot"
        yield LOADER_OUT_OF_SYNC.finding(node, message, [*broken, *outdated], fix=fix, kernel=boot.kernel)
    if unread := [f"{_place(menu)}: {menu.error}" for menu in files.menus if menu.error]:
        message = f"{len(unread)} of the {len(files.menus)} ESPs of {node} could not be read"
        yield LOADER_OUT_OF_SYNC.finding(node, message, unread, fix=_CHECK_ESPS)
    if files.mounted_esp and not files.mounted_esp.has_loader:
        yield LOADER_BROKEN.finding(node, f"the ESP of {node} at /boot/efi has no boot loader", fix=_INSTALL_GRUB)
    elif files.mounted_esp and not files.mounted_esp.is_updated:
        message = f"{node} boots with UEFI, but upgrades do not update GRUB on its ESP: grub-efi-amd64 is not installed"
        yield LOADER_OUT_OF_SYNC.finding(node, message, fix=_INSTALL_GRUB)
    elif files.mounted_esp and files.mounted_esp.has_stale_fallback:
        message = f"the firmware of {node} may start an outdated GRUB: upgrades do not update /boot/efi/EFI/BOOT"
        yield LOADER_OUT_OF_SYNC.finding(node, message, fix=_UPDATE_FALLBACK)


def space_findings(node: str, boot: NextBoot, files: BootFiles) -> Iterator[Finding]:
    """Yield a finding if another kernel, as large as the largest installed one, would not fit."""
    sizes = (files.images.get(KERNEL + kernel, 0) + files.images.get(INITRD + kernel, 0) for kernel in boot.installed)
    needed = max(sizes, default=0)
    places = [("/boot", files.free, needed), *((_place(menu), menu.free, needed) for menu in files.menus if menu.esp)]
    places += [("/boot/efi", files.mounted_esp.free, _GRUB_BYTES)] if files.mounted_esp else []
    if low := [(place, free, need) for place, free, need in places if free is not None and free < need]:
        message = f"{node} has no space for the next upgrade on {', '.join(place for place, _, _ in low)}"
        evidence = [f"{place}: {size(free)} free, {size(need)} needed" for place, free, need in low]
        yield BOOT_SPACE_LOW.finding(node, message, evidence)


def _place(menu: BootMenu) -> str:
    return f"ESP {menu.esp}" if menu.esp else "/boot/grub/grub.cfg"


def _fault(menu: BootMenu) -> str:
    """Return why the menu's default entry cannot start; empty if no reason is known."""
    if not menu.entries:
        return "the boot menu has no kernel"
    if menu.default:
        return _entry_fault(menu, menu.default)
    # GRUB chooses by a saved entry or by position. Only a menu without any usable entry fails for certain.
    return "no entry has all its files" if all(_entry_fault(menu, kernel) for kernel in menu.entries) else ""


def _entry_fault(menu: BootMenu, kernel: str) -> str:
    for name in (KERNEL + kernel, INITRD + kernel):
        key = name.lower() if menu.esp else name
        if not menu.images.get(key):
            return f"{name} is missing or empty"
        if key in menu.truncated:
            return f"{name} is truncated"
    return "" if menu.entries[kernel] else f"the entry of {kernel} loads no initrd"


def _difference(menu: BootMenu, boot: NextBoot, files: BootFiles) -> str:
    """Return how a working menu differs from /boot; empty if it does not."""
    kernel = menu.default or boot.kernel
    if boot.installed and boot.kernel not in menu.entries:
        return f"kernel {boot.kernel} is not in the boot menu"
    if boot.pinned in boot.installed and kernel != boot.pinned:
        return f"the default is {kernel}, but {boot.pinned} is pinned"
    names = (name for name in (KERNEL + kernel, INITRD + kernel) if menu.esp and name in files.images)
    changed = [name for name in names if menu.images.get(name.lower()) != files.images[name]]
    return f"{changed[0]} differs from the file in /boot" if changed else ""

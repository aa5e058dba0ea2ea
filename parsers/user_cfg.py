"""``/etc/pve/user.cfg``: the pools, and which guests and storages are in them. Readable without quorum.

Lines for users, groups, roles, tokens and permissions are skipped, because pvefleet does not need them.

Schema::

    {"pools": [{"name": string, "comment": string, "vmids": [integer], "storages": [string]}],
     "extra": [[string, string]]}
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from parsers._shape import Info, jc_parser
from parsers._source import ConfigurationFile, Source, percent_decoded

NAME = "user_cfg"
info = Info("`/etc/pve/user.cfg` file parser", ("file",), ("cat /etc/pve/user.cfg",))

_LINE = re.compile(r"([a-z]+):(.*)")
_OTHERS = frozenset({"user", "group", "role", "acl", "token"})
_POOL = re.compile(r"[A-Za-z0-9._-]+(?:/[A-Za-z0-9._-]+)*")
_WORDS = re.compile(r"[,;\s]+")


@dataclass(frozen=True, slots=True)
class Pool:
    """One pool.

    Attributes:
        name: the pool's name; ``outer/inner`` for a nested pool.
        comment: the operator's comment.
        vmids: the pool's guests, in file order, without those of nested pools.
        storages: the pool's storages.
    """

    name: str
    comment: str
    vmids: tuple[int, ...]
    storages: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class UserCfg:
    """The pools in user.cfg.

    Attributes:
        pools: the pools, in the order of the file.
        extra: lines of unknown kinds, each as the kind and the rest of the line.
    """

    pools: tuple[Pool, ...]
    extra: tuple[tuple[str, str], ...] = ()


def read(text: str) -> UserCfg:
    """Read user.cfg, or its lines that begin with ``pool:``.

    Raises:
        ParseError: the text is empty or an error message, a pool occurs twice, or a line is not understood.
    """
    source = ConfigurationFile(NAME, text)
    source.refuse_nothing()
    source.refuse_complaint()
    pools: dict[str, Pool] = {}
    extra: list[tuple[str, str]] = []
    for number, line in enumerate(source.lines, 1):
        if not line.strip():
            continue
        match = source.match(_LINE, number, "expected a user, group, role, token, permission or pool")
        if match[1] == "pool":
            pool = _pool(source, number, match[2])
            if pool.name in pools:
                raise source.error("duplicate pool", number)
            pools[pool.name] = pool
        elif match[1] not in _OTHERS:
            extra.append((match[1], match[2]))
    return UserCfg(tuple(pools.values()), tuple(extra))


def _pool(source: Source, number: int, rest: str) -> Pool:
    fields = [field.strip() for field in rest.split(":")]
    if len(fields) > 5 or (len(fields) == 5 and fields[4]):
        raise source.error("too many fields: a pool has a name, a comment, guests and storages", number)
    name, comment, vmids, storages = (fields + [""] * 3)[:4]
    if not _POOL.fullmatch(name):
        raise source.error("invalid pool name", number)
    return Pool(
        name=name,
        comment=percent_decoded(comment),
        vmids=tuple(source.integer(word, "guest", number) for word in _WORDS.split(vmids) if word),
        storages=tuple(word for word in _WORDS.split(storages) if word),
    )


parse = jc_parser(read)

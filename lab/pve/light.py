"""Speed up the start of a node's commands with lightweight stand-ins for standard library modules.

Each command imports this module first. getopt and argparse import gettext only to translate messages, dataclasses
imports inspect only to read annotations, and typing is needed only by readers and type checkers. These imports, and the
code that dataclasses compiles for each method of each class, take much of a command's startup time. The tests start
tens of thousands of commands.
"""

from __future__ import annotations

import gc
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, NoReturn


class Gettext:
    """A stand-in for gettext that leaves all messages untranslated."""

    __spec__ = None

    @staticmethod
    def gettext(message: str) -> str:
        """Return the message."""
        return message

    @staticmethod
    def ngettext(singular: str, plural: str, count: int) -> str:
        """Return the singular or plural message for *count*."""
        return singular if count == 1 else plural


class _Deferred:
    """A stand-in that imports the real module when an attribute is requested that the stand-in lacks."""

    __spec__ = None

    def __getattr__(self, name: str) -> Any:
        if name == "__path__":  # `from MODULE import` looks up this attribute first.
            raise AttributeError(name)
        modules: dict[str, Any] = sys.modules
        module = type(self).__name__.lower()
        if modules.get(module) is self:
            del modules[module]
        return getattr(__import__(module), name)


class Inspect(_Deferred):
    """A stand-in for inspect."""

    @staticmethod
    def get_annotations(cls: type) -> dict[str, Any]:
        """Return a class's own annotations."""
        return dict(vars(cls).get("__annotations__", {}))


class Typing(_Deferred):
    """A stand-in for typing. Annotations stay strings, which only dataclasses reads, to find a ClassVar."""

    TYPE_CHECKING = False
    Any = IO = TextIO = NoReturn = object()
    Protocol = object
    ClassVar = object()
    _GenericAlias = None

    @staticmethod
    def TypeVar(name: str) -> str:  # noqa: N802 - the name in typing
        """Return a placeholder for a type variable."""
        return name

    ParamSpec = TypeVar


class Selectors(_Deferred):
    """A stand-in for selectors, which socket imports only for sendfile."""


class Ntpath(_Deferred):
    """A stand-in for ntpath, which pathlib imports only for Windows paths."""


class _DefaultFactory:
    """A field default that is created separately for each instance."""

    def __init__(self, factory: Any) -> None:
        self.factory = factory


class Dataclasses:
    """A stand-in for dataclasses. It generates no repr and does not enforce `frozen`, which is left to the tests.

    `__init__` is compiled when a class is first instantiated, because most commands use few of the classes they import.
    This stand-in stays in `sys.modules`, because the real module cannot handle the classes that it has created. A class
    with other options than `frozen`, `slots` and `eq` is passed to the real module.
    """

    __spec__ = None

    def __getattr__(self, name: str) -> Any:
        if name == "__path__":
            raise AttributeError(name)
        return getattr(self._real_module(), name)

    @staticmethod
    def _real_module() -> Any:
        modules: dict[str, Any] = sys.modules
        stand_in = modules.pop("dataclasses")
        try:
            return __import__("dataclasses")
        finally:
            modules["dataclasses"] = stand_in

    @staticmethod
    def dataclass(target: type | None = None, /, **options: Any) -> Any:
        """Turn a class into a dataclass, like `dataclasses.dataclass`."""
        if target is None:
            return lambda cls: Dataclasses.dataclass(cls, **options)
        if not options.keys() <= {"frozen", "slots", "eq"}:
            return Dataclasses._real_module().dataclass(**options)(target)
        cls: Any = target
        own_fields = (name for name, kind in vars(cls).get("__annotations__", {}).items() if "ClassVar" not in kind)
        names = (*getattr(cls, "__match_args__", ()), *own_fields)
        setattr(cls, "__match_args__", names)  # noqa: B010 - mypy forbids assigning to this attribute

        def first_init(instance: Any, *args: Any, **kwargs: Any) -> None:
            cls.__init__ = _compile_init(cls)
            cls.__init__(instance, *args, **kwargs)

        def values(instance: object) -> tuple[Any, ...]:
            return tuple(getattr(instance, name) for name in names)

        def equal(instance: object, other: object) -> Any:
            return values(instance) == values(other) if other.__class__ is instance.__class__ else NotImplemented

        def hashed(instance: object) -> int:
            return hash(values(instance))

        cls.__init__ = first_init
        if options.get("eq", True):
            cls.__eq__ = equal
            cls.__hash__ = hashed if options.get("frozen") else None
        return cls

    @staticmethod
    def field(*, default_factory: Any = None, default: Any = None) -> Any:
        """Return the class attribute that represents a field's default."""
        return default if default_factory is None else _DefaultFactory(default_factory)

    @staticmethod
    def replace(instance: Any, /, **changes: Any) -> Any:
        """Return a copy of an instance with some fields changed."""
        return type(instance)(**{name: getattr(instance, name) for name in type(instance).__match_args__} | changes)

    @staticmethod
    def asdict(instance: Any) -> Any:
        """Convert an instance to a dictionary, recursively."""
        if hasattr(type(instance), "__match_args__"):
            return {name: Dataclasses.asdict(getattr(instance, name)) for name in type(instance).__match_args__}
        if isinstance(instance, list | tuple):
            return type(instance)(map(Dataclasses.asdict, instance))
        return (
            {key: Dataclasses.asdict(value) for key, value in instance.items()}
            if isinstance(instance, dict)
            else instance
        )


def _compile_init(cls: Any) -> Any:
    """Compile and return the `__init__` method of a dataclass."""
    namespace: dict[str, Any] = {}
    parameters, statements = [], []
    for name in cls.__match_args__:
        default = getattr(cls, name, namespace)
        parameters.append(name if default is namespace else f"{name}=_{name}")
        from_factory = f"_{name}.factory() if {name} is _{name} else {name}"
        statements.append(f" self.{name} = {from_factory if isinstance(default, _DefaultFactory) else name}")
        namespace[f"_{name}"] = default
    exec(f"def fill(self, {', '.join(parameters)}):\n" + "\n".join(statements or [" pass"]), namespace)
    return namespace["fill"]


def run(main: Callable[[list[str]], int], argv: list[str]) -> NoReturn:
    """Run an imported command, and exit without the interpreter's cleanup, which would only cost time.

    Args:
        main: the command's main function.
        argv: the command's arguments.
    """
    gc.freeze()
    gc.enable()
    status = main(argv)
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except OSError:
        sys.exit(status)
    os._exit(status)


def install() -> None:
    """Install the stand-ins, and disable garbage collection until :func:`run`, because imports create no garbage."""
    gc.disable()
    modules: dict[str, Any] = sys.modules
    for stand_in in (Gettext, Inspect, Typing, Selectors, Ntpath, Dataclasses):
        modules.setdefault(stand_in.__name__.lower(), stand_in())
    # shutil imports these modules for archive formats that the lab never uses.
    modules.setdefault("bz2", None)
    modules.setdefault("lzma", None)

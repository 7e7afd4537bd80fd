"""Fails if the Python client's public API is incompatible with a release: python-api.py OLD_SRC NEW_SRC."""

import sys
from collections.abc import Iterator

import griffe

# The package does not export the results of `lock`, but programs enter and call them.
RETURNED = ("_lock.Lock", "_lock.AsyncLock")


def changes(old: griffe.Object | griffe.Alias, new: griffe.Object | griffe.Alias) -> Iterator[str]:
    for before, after in [(old, new), *((old[name], new[name]) for name in RETURNED)]:
        for breakage in griffe.find_breaking_changes(before, after):
            if breakage.obj.name == "__getattribute__":  # every class inherits it from object
                continue
            # The "value" of an instance attribute is only the expression that __init__ assigns.
            if breakage.kind is not griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE:
                yield breakage.explain()
    # griffe misses a name that leaves __all__, and a replaced base class, which `except` clauses depend on.
    exported = set(map(str, old.exports or ()))
    for name in sorted(exported):
        if name not in (new.exports or ()) or name not in new.members:
            yield f"{name}: no longer exported"
        elif old[name].is_class and new[name].is_class:
            lost = {base.name for base in old[name].mro()} - {base.name for base in new[name].mro()}
            yield from (f"{name}: no longer derives from {base}" for base in lost & exported)


packages = [griffe.load("latchkey", search_paths=[path], try_relative_path=False) for path in sys.argv[1:]]
if found := list(changes(*packages)):
    sys.exit("\n".join([*found, "FAIL: these changes break programs written against a release"]))

"""The client reads no private field of Python or its libraries, which any release may change."""

import ast
import re
from pathlib import Path

import latchkey

ALLOWED = {
    "_current_frames",  # a documented function of sys
    "_replace",  # a documented method of named tuples
    # C modules. Their public members let the background thread bypass gevent and eventlet.
    "_queue",
    "_socket",
    "_thread",
}


def defined_name(node):
    match node:
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
            return name
        case ast.Name(name, ast.Store()) | ast.Attribute(ast.Name("self"), name, ast.Store()):
            return name


def used_name(node):
    match node:
        case ast.Attribute(ast.Name("self")):
            return ""
        # A string can be an argument of getattr.
        case ast.Attribute(attr=name) | ast.alias(name) | ast.Constant(str(name)):
            return name
        case ast.ImportFrom(module=name, level=0):
            return name
    return ""


def test_private_names_are_the_packages_own():
    nodes = [
        (path.name, node)
        for path in Path(latchkey.__file__).parent.glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
    ]
    own = {defined_name(node) for _, node in nodes}
    foreign = [
        f"{file}:{node.lineno}: {name}"
        for file, node in nodes
        if re.fullmatch(r"_[a-z][\w.]*", name := used_name(node))
        and name not in ALLOWED
        and not (isinstance(node, ast.Attribute) and name in own)
    ]
    assert foreign == []

"""The check behind scripts/semver.

`items` finds the public paths in rustdoc's JSON, `signatures` prints types, `listing` states the facts that programs rely on,
and `facts` compares them. It does not see changed behaviour, an item that moves behind a Cargo feature, or another major version
of a third-party crate in a signature. It reports a new type parameter even if that has a default, and a type that becomes an alias.
"""

//! Has no code. Its manifest makes the tests of all workspaces share the builds of their dependencies.

//! Disjoint sets of numbered vertices, in memory.

/// The parent of each vertex. A root is its own parent.
pub(crate) struct UnionFind(pub(crate) Vec<usize>);

impl UnionFind {
    /// Returns the root of a vertex. Halves the path, which takes amortized logarithmic time however sets were joined.
    #[inline]
    pub(crate) fn root(&mut self, mut vertex: usize) -> usize {
        while self.0[vertex] != vertex {
            self.0[vertex] = self.0[self.0[vertex]];
            vertex = self.0[vertex];
        }
        vertex
    }

    /// Puts one root below another.
    #[inline]
    pub(crate) fn attach(&mut self, child: usize, root: usize) {
        self.0[child] = root;
    }
}

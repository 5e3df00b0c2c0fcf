//! Stores domain names in a tree with one level per label. Each node keeps its children in a hash
//! map, so finding a name costs one hash lookup per label.

use std::collections::HashMap;

use hickory_proto::rr::Name;

/// A node in a tree of domain names.
#[derive(Clone, Debug, Default)]
pub(super) struct NameTree<T> {
    pub(super) value: T,
    /// Child nodes by lower-case label. Boxed because most nodes have none.
    children: Option<Box<ChildMap<T>>>,
}

#[derive(Clone, Debug)]
struct ChildMap<T>(HashMap<Box<[u8]>, NameTree<T>>);

impl<T: Default> NameTree<T> {
    /// Returns the child with this label, ignoring case.
    pub(super) fn child(&self, label: &[u8]) -> Option<&Self> {
        #[cfg(test)]
        probes::increment();
        self.children.as_ref()?.0.get(FoldedLabel::new(label).as_bytes())
    }

    /// Returns the descendant at `labels` (topmost label first), creating missing nodes.
    pub(super) fn get_or_insert<'l>(
        &mut self,
        labels: impl Iterator<Item = &'l [u8]>,
    ) -> &mut Self {
        let mut node = self;
        for label in labels {
            let children = node.children.get_or_insert_with(|| Box::new(ChildMap(HashMap::new())));
            node = children.0.entry(FoldedLabel::new(label).as_bytes().into()).or_default();
        }
        node
    }

    /// Removes empty leaf nodes along the path `labels`. Returns whether this node is now an empty
    /// leaf.
    pub(super) fn remove_empty_leaves<'l>(
        &mut self,
        mut labels: impl Iterator<Item = &'l [u8]>,
        is_empty: fn(&T) -> bool,
    ) -> bool {
        if let (Some(label), Some(children)) =
            (labels.next().map(FoldedLabel::new), &mut self.children)
            && children
                .0
                .get_mut(label.as_bytes())
                .is_some_and(|next| next.remove_empty_leaves(labels, is_empty))
        {
            children.0.remove(label.as_bytes());
        }
        is_empty(&self.value) && self.children.as_ref().is_none_or(|children| children.0.is_empty())
    }

    /// Removes and returns the subtree at `labels`.
    pub(super) fn remove_subtree<'l>(&mut self, labels: impl Iterator<Item = &'l [u8]>) -> Self {
        std::mem::take(self.get_or_insert(labels))
    }

    /// Iterates over the children and their lower-case labels, in arbitrary order.
    pub(super) fn children(&self) -> impl Iterator<Item = (&[u8], &Self)> {
        let children = self.children.iter().flat_map(|children| &children.0);
        children.map(|(label, node)| (&**label, node))
    }

    pub(super) fn children_mut(&mut self) -> impl Iterator<Item = (&[u8], &mut Self)> {
        let children = self.children.iter_mut().flat_map(|children| &mut children.0);
        children.map(|(label, node)| (&**label, node))
    }

    /// Transforms the value of every node. The recursion depth is at most 127, the maximum number
    /// of labels in a name.
    pub(super) fn map<U>(self, transform: &mut impl FnMut(T) -> U) -> NameTree<U> {
        let value = transform(self.value);
        let children = self.children.map(|children| {
            let children = children.0.into_iter().map(|(label, node)| (label, node.map(transform)));
            Box::new(ChildMap(children.collect()))
        });
        NameTree { value, children }
    }
}

pub(super) fn labels_from_root(name: &Name) -> impl ExactSizeIterator<Item = &[u8]> {
    name.iter().rev()
}

/// A lower-case label stored inline, so that lookups do not allocate.
struct FoldedLabel {
    /// The label, padded with zeros.
    bytes: [u8; LABEL_BYTES_MAX],
    length: usize,
}

impl FoldedLabel {
    fn new(label: &[u8]) -> Self {
        let mut folded = Self { bytes: [0; LABEL_BYTES_MAX], length: label.len() };
        // RFC 4343 §3: only ASCII letters are case-insensitive.
        for (target, source) in folded.bytes.iter_mut().zip(label) {
            *target = source.to_ascii_lowercase();
        }
        folded
    }

    fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or(&self.bytes)
    }
}

/// Maximum label length (RFC 1035 §2.3.4).
const LABEL_BYTES_MAX: usize = 63;

/// Counts hash map lookups, so that tests can measure the cost of a name lookup.
#[cfg(test)]
pub(crate) mod probes {
    use std::cell::Cell;

    thread_local! {
        static PROBES: Cell<usize> = const { Cell::new(0) };
    }

    pub(crate) fn increment() {
        PROBES.set(PROBES.get() + 1);
    }

    /// Returns this thread's count of hash map lookups and resets it.
    pub(crate) fn take() -> usize {
        PROBES.replace(0)
    }
}

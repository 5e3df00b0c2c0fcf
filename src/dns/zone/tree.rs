//! Names → a tree with a hash map at each name: one probe for each label, from the top down.

use std::collections::HashMap;

use hickory_proto::rr::Name;

/// A name with what it holds, and the names below it.
#[derive(Clone, Debug, Default)]
pub(super) struct NameTree<T> {
    /// What the name holds.
    pub(super) value: T,
    /// The names that have one label more, by that label, folded. Boxed, since most names have none.
    children: Option<Box<ChildMap<T>>>,
}

/// Names by their lowest label, folded.
#[derive(Clone, Debug)]
struct ChildMap<T>(HashMap<Box<[u8]>, NameTree<T>>);

impl<T: Default> NameTree<T> {
    /// The name one label below.
    pub(super) fn child(&self, label: &[u8]) -> Option<&Self> {
        #[cfg(test)]
        probes::increment();
        self.children.as_ref()?.0.get(FoldedLabel::new(label).as_bytes())
    }

    /// The name so many labels below, the highest label first; made where there is none.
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

    /// Removes the names on a path that hold nothing and have none below them; returns whether this is such a one.
    pub(super) fn prune<'l>(
        &mut self,
        mut labels: impl Iterator<Item = &'l [u8]>,
        is_empty: fn(&T) -> bool,
    ) -> bool {
        if let (Some(label), Some(children)) =
            (labels.next().map(FoldedLabel::new), &mut self.children)
            && children.0.get_mut(label.as_bytes()).is_some_and(|next| next.prune(labels, is_empty))
        {
            children.0.remove(label.as_bytes());
        }
        is_empty(&self.value) && self.children.as_ref().is_none_or(|children| children.0.is_empty())
    }

    /// Takes a name out, with all that is below it.
    pub(super) fn detach<'l>(&mut self, labels: impl Iterator<Item = &'l [u8]>) -> Self {
        std::mem::take(self.get_or_insert(labels))
    }

    /// The names one label below with that label, folded, in no order.
    pub(super) fn children(&self) -> impl Iterator<Item = (&[u8], &Self)> {
        let children = self.children.iter().flat_map(|children| &children.0);
        children.map(|(label, node)| (&**label, node))
    }

    /// As [`NameTree::children`], to be changed.
    pub(super) fn children_mut(&mut self) -> impl Iterator<Item = (&[u8], &mut Self)> {
        let children = self.children.iter_mut().flat_map(|children| &mut children.0);
        children.map(|(label, node)| (&**label, node))
    }

    /// The same tree with other values. It recurses as deep as a name has labels, 127 at most.
    pub(super) fn map<U>(self, transform: &mut impl FnMut(T) -> U) -> NameTree<U> {
        let value = transform(self.value);
        let children = self.children.map(|children| {
            let children = children.0.into_iter().map(|(label, node)| (label, node.map(transform)));
            Box::new(ChildMap(children.collect()))
        });
        NameTree { value, children }
    }
}

/// The labels of a name from the top down.
pub(super) fn labels_from_root(name: &Name) -> impl ExactSizeIterator<Item = &[u8]> {
    name.iter().rev()
}

/// A label in lower case, without a heap allocation: lookups need one for each label.
struct FoldedLabel {
    /// The label and then zeros.
    bytes: [u8; LABEL_BYTES_MAX],
    /// Bytes of the label.
    length: usize,
}

impl FoldedLabel {
    fn new(label: &[u8]) -> Self {
        let mut folded = Self { bytes: [0; LABEL_BYTES_MAX], length: label.len() };
        // RFC 4343 §3: only ASCII letters have a case.
        for (target, source) in folded.bytes.iter_mut().zip(label) {
            *target = source.to_ascii_lowercase();
        }
        folded
    }

    fn as_bytes(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or(&self.bytes)
    }
}

/// Longest label (RFC 1035 §2.3.4).
const LABEL_BYTES_MAX: usize = 63;

/// How many probes a test has made.
#[cfg(test)]
pub(crate) mod probes {
    use std::cell::Cell;

    thread_local! {
        static PROBES: Cell<usize> = const { Cell::new(0) };
    }

    pub(super) fn increment() {
        PROBES.set(PROBES.get() + 1);
    }

    /// The probes of this thread since it was last asked.
    pub(crate) fn take() -> usize {
        PROBES.replace(0)
    }
}

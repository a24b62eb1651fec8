//! Packs items into batches that each fit into one log entry.

/// Keeps the order of the items. An item that is larger than `bytes_max` gets a batch of its own.
pub(crate) fn batches<T>(items: Vec<T>, count_max: usize, bytes_max: usize, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut batches, mut bytes) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        let size = size(&item);
        bytes += size;
        match batches.last_mut().filter(|batch| batch.len() < count_max && bytes <= bytes_max) {
            Some(batch) => batch.push(item),
            None => {
                batches.push(vec![item]);
                bytes = size;
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_batch_ends_at_either_limit() {
        let batches = super::batches(vec![1, 1, 1, 1, 9, 20, 5, 5, 1], 3, 10, |size| *size);
        assert_eq!(batches, [&[1, 1, 1][..], &[1, 9], &[20], &[5, 5], &[1]]);
    }
}

//! The invitations of a managed cluster, as operators paste them.

use state::member::Ticket;

/// Mutations rarely pass the checksum, so the input is also read as the fields behind it.
pub fn invitations(data: &[u8]) {
    for ticket in [Ticket::decode(data).ok(), Ticket::read(data)].into_iter().flatten() {
        let word = ticket.encode();
        assert_eq!(Ticket::decode(word.as_bytes()).as_ref(), Ok(&ticket));

        let spaced: String = word.to_uppercase().chars().flat_map(|letter| [letter, '\n']).collect();
        assert_eq!(Ticket::decode(spaced.as_bytes()), Ok(ticket));
        assert!(Ticket::decode(&word.as_bytes()[..word.len() - 1]).is_err());
    }
}

/// Seeds: a whole invitation, and its fields.
#[must_use]
pub fn invitation_seeds() -> Vec<(&'static str, &'static str, Vec<u8>)> {
    let fields = [&[1; 71][..], b"\0\x03dc1\0\x02s2\0\x0d10.0.0.1:8300"].concat();
    let word = Ticket::read(&fields).expect("the fields are complete").encode();

    vec![("invitations", "word", word.into_bytes()), ("invitations", "fields", fields)]
}

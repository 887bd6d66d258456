//! Feeds almost valid tokens to the parser.

use fuzz_decoders::{Unstructured, Verdict, fuzz, mutate_text};

use crate::{Claims, Keys, Method};

#[test]
fn tokens_are_refused_or_those_that_were_signed() {
    let keys = Keys::read(Method::Hs256, &[], b"secret").expect("a secret");
    let claims = Claims { user: "ann".to_owned(), revision: 7, expires: Some(100) };
    let token = keys.sign(&claims).expect("signed");
    fuzz("tokens", |u: &mut Unstructured<'_>| {
        let is_intact = u.ratio(1, 8)?;
        let text = if is_intact { token.clone() } else { mutate_text(u, &token)? };
        let read = keys.check(&text, 50);
        assert!(read.as_ref().map_or(true, |read| *read == claims), "{text}");
        Ok(Verdict::of(&read))
    });
}

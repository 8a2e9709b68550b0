//! Tests that decode records with the schemas of this module.

mod tests {
    use proptest::prelude::*;

    use super::super::{CONSUMER, GROUPS, METADATA, TRANSACTIONS};

    #[test]
    fn tagged_fields_come_in_the_order_of_the_list_and_defaults_not_at_all() {
        // partitionId, topicId, then isr (tag 0) and leader (tag 1) with its default.
        let mut bytes = vec![0, 0, 0, 7];
        bytes.extend_from_slice(&[0; 16]);
        bytes.extend_from_slice(&[2, 0, 5, 2, 0, 0, 0, 1, 1, 4, 0xff, 0xff, 0xff, 0xfe]);
        let value = METADATA.values[&5].decode(0, &bytes).expect("a change");
        let zero = "AAAAAAAAAAAAAAAAAAAAAA";
        let expected = format!(r#"{{"partitionId":7,"topicId":"{zero}","isr":[1]}}"#);
        assert_eq!(value.to_json(), expected);
        // The same record with its tags in reverse order, an unknown tag between them, and a wrong
        // size.
        bytes.truncate(20);
        bytes.extend_from_slice(&[3, 1, 4, 0xff, 0xff, 0xff, 0xfe, 9, 2, 7, 7]);
        bytes.extend_from_slice(&[0, 99, 2, 0, 0, 0, 1]);
        let value = METADATA.values[&5].decode(0, &bytes).expect("a change");
        assert_eq!(value.to_json(), expected);
    }

    #[test]
    fn plain_encodings_have_lengths_of_fixed_width() {
        let bytes = [0, 1, b'g', 0, 2, b't', b'u', 0, 0, 0, 3];
        let value = GROUPS.keys[&1].decode(0, &bytes).expect("a key");
        assert_eq!(value.to_json(), r#"{"group":"g","topic":"tu","partition":3}"#);
        let bytes = [0, 0, 0, 1, 0, 1, b't', 0xff, 0xff, 0xff, 0xff];
        let value = CONSUMER.values[&0].decode(0, &bytes).expect("a subscription");
        assert_eq!(value.to_json(), r#"{"topics":["t"],"userData":null}"#);
    }

    #[test]
    fn what_is_wrong_is_named() {
        let schema = &TRANSACTIONS.keys[&0];
        let error = schema.decode(0, &[0, 9, b'x']).expect_err("too short");
        assert_eq!(
            error.to_string(),
            "field transactionalId: a field announces 9 items or bytes with 1 bytes left"
        );
        let error = schema.decode(3, &[]).expect_err("no such version");
        assert_eq!(error.to_string(), "TRANSACTION_LOG has no version 3 here");
        let error = schema.decode(0, &[0, 0, 1]).expect_err("one byte more");
        assert_eq!(error.to_string(), "1 bytes are left over");
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            for topic in [&METADATA, &GROUPS, &TRANSACTIONS, &CONSUMER] {
                for schema in topic.keys.values().chain(topic.values.values()) {
                    for version in 0..=4 {
                        let _ = schema.decode(version, &bytes);
                    }
                }
            }
        }
    }
}

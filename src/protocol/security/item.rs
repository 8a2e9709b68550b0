//! What a store holds, whatever its format.

/// A certificate or a key, in DER.
pub enum Item {
    /// `is_trusted`: whether it counts when the file is a trust store.
    Certificate {
        der: Vec<u8>,
        is_trusted: bool,
    },
    Key(Vec<u8>),
    EncryptedKey(EncryptedKey),
}

#[derive(Default)]
pub struct EncryptedKey {
    /// An EncryptedPrivateKeyInfo.
    pub der: Vec<u8>,
    /// Empty if it has none.
    pub alias: String,
    /// Its own certificate first. Empty unless the format stores a chain with each key.
    pub chain: Vec<Vec<u8>>,
}

impl Item {
    pub fn encrypted_key(der: Vec<u8>) -> Item {
        Item::EncryptedKey(EncryptedKey { der, ..EncryptedKey::default() })
    }
}

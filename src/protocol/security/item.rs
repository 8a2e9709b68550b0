//! The contents of a key store or trust store, independent of the format of its file.

/// A certificate or a private key, in DER.
pub enum Item {
    Certificate {
        der: Vec<u8>,
        /// Whether the certificate is trusted when the file is used as a trust store.
        is_trusted: bool,
    },
    Key(Vec<u8>),
    EncryptedKey(EncryptedKey),
}

/// A private key that is encrypted with a password.
#[derive(Default)]
pub struct EncryptedKey {
    /// An EncryptedPrivateKeyInfo.
    pub der: Vec<u8>,
    /// The name of the key's entry in the store. It is empty if the key has no name.
    pub alias: String,
    /// The key's certificate, followed by its issuers. The list is empty unless the format stores a
    /// chain with each key.
    pub chain: Vec<Vec<u8>>,
}

impl Item {
    /// Returns an encrypted key that has neither an alias nor a chain.
    pub fn encrypted_key(der: Vec<u8>) -> Item {
        Item::EncryptedKey(EncryptedKey { der, ..EncryptedKey::default() })
    }
}

/// The reason why the bytes of a store cannot be decoded into items.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum FormatError {
    #[error("it is cut off or damaged")]
    Damaged,
    #[error("its password is wrong, or it is damaged")]
    WrongPassword,
    #[error("it is encrypted, and its password is not set")]
    MissingPassword,
    #[error("it has no key or certificate in PEM, PKCS12 or JKS")]
    NoItems,
    #[error("a PEM block is cut off or damaged")]
    DamagedPemBlock,
    #[error("the key has OpenSSL's old encryption; convert it with: openssl pkcs8 -topk8 -in FILE")]
    OldPemEncryption,
    #[error(
        "it is damaged, or a kind of PKCS12 that is not read here; convert it with: openssl pkcs12 \
         -in FILE -out FILE.pem"
    )]
    UnknownPkcs12,
    #[error("it is damaged, or a version of JKS after 2")]
    UnknownJksVersion,
    #[error(
        "it has a secret key, which is a serialized Java object; remove that entry with keytool \
         -delete, or convert the store with keytool -importkeystore -deststoretype pkcs12"
    )]
    JceksSecretKey,
    #[error("it is damaged, or has a certificate that is not X.509")]
    NotX509,
}

//! Reads the files of an archive from `s3://BUCKET/PREFIX`.

use std::{cell::RefCell, io};

use exequatur_aws::CredentialSource;
use exequatur_policy::config::Bucket;
use tokio::runtime::Runtime;

use crate::{
    archives::{BucketReadError, BucketReader},
    auditing::{AuditError, Failure, runtime},
};

/// An archive in a bucket.
pub struct BucketPlace {
    /// The server, the bucket and the prefix.
    pub bucket: Bucket,
    /// The credentials, which need `s3:ListBucket` and `s3:GetObject`.
    pub credentials: CredentialSource,
}

/// A blocking reader of a bucket, because the verifier is synchronous.
pub(super) struct BucketFiles {
    url: String,
    reader: RefCell<BucketReader>,
    /// The first reason why the verifier has not seen the archive as it was listed.
    failure: RefCell<Option<AuditError>>,
    runtime: Runtime,
}

impl BucketFiles {
    /// Lists the files of a bucket. Messages call it `url`.
    pub(super) fn open(url: String, place: &BucketPlace) -> Result<Self, AuditError> {
        let runtime = runtime()?;
        let reader = runtime.block_on(BucketReader::open(&place.bucket, &place.credentials));
        let reader = RefCell::new(reader.map_err(|error| unread(&url, &error))?);
        if reader.borrow().paths().is_empty() {
            let text =
                format_args!("`{url}` has no files: give the same place as in `to` of the archive");
            return Err(AuditError::new(Failure::Local, text));
        }
        Ok(Self { url, reader, failure: RefCell::default(), runtime })
    }

    pub(super) fn paths(&self) -> Vec<String> {
        self.reader.borrow().paths().to_vec()
    }

    /// Returns the first `limit` bytes of a file that was listed.
    pub(super) fn read(&self, path: &str, limit: u64) -> io::Result<Option<Vec<u8>>> {
        // The verdict is void after a failure, and each further request might wait for its time limit.
        if self.failure.borrow().is_some() {
            return Err(io::Error::other("an earlier file of the bucket could not be read"));
        }
        let read = self.runtime.block_on(self.reader.borrow_mut().read(path));
        match read {
            Ok(Some(mut file)) => {
                file.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
                Ok(Some(file))
            }
            Ok(None) => {
                let text = format_args!(
                    "`{path}` has left `{}` since the files were listed, as it does when a lifecycle \
                     rule expires it: run the command again, which judges the archive without it",
                    self.url
                );
                self.failure.replace(Some(AuditError::new(Failure::Remote, text)));
                Ok(None)
            }
            Err(error) => {
                self.failure.replace(Some(unread(&self.url, &error)));
                Err(io::Error::other(error))
            }
        }
    }

    /// Fails if a file could not be read. What the verifier has concluded is then no verdict.
    pub(super) fn check(&self) -> Result<(), AuditError> {
        self.failure.take().map_or(Ok(()), Err)
    }
}

fn unread(url: &str, error: &BucketReadError) -> AuditError {
    match error {
        BucketReadError::Local(_) => {
            AuditError::new(Failure::Local, format_args!("`{url}` cannot be read: {error}"))
        }
        BucketReadError::Remote(_) => {
            let text = format_args!(
                "`{url}` cannot be read, so nothing is verified: {error}. Check the server, the endpoint, \
                 the region and the credentials, which need `s3:ListBucket` and `s3:GetObject`. Files in cold \
                 storage must be restored first"
            );
            AuditError::new(Failure::Remote, text)
        }
    }
}

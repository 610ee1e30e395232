//! The admin API's Unix socket. Only the node's user can access it, and only in a directory
//! where no other user can replace it. The kernel identifies the caller (`SO_PEERCRED`).

use std::{
    fs, io,
    os::unix::{
        fs::{DirBuilderExt as _, FileTypeExt as _, MetadataExt as _, PermissionsExt as _},
        net::UnixStream as StdUnixStream,
    },
    path::{Path, PathBuf},
};

use exequatur_platform::{
    entropy::{Entropy, EntropyError, draw},
    login::login_uid,
    net::listener::{Listener, RemoteOrigin},
};
use tokio::net::{UnixListener, UnixStream};

/// The maximum length of the path in bytes. The operating system allows 108 bytes, and the
/// temporary path of the socket can be a little longer than the final one.
const PATH_BYTES_MAX: usize = 90;

/// The permission bit that allows all users to write to a directory.
const WORLD_WRITABLE: u32 = 0o002;

/// The permission bit that allows only the owner of a file to remove it from a directory.
const STICKY: u32 = 0o1000;

/// A listening socket. Its file is removed when this value is dropped.
#[derive(Debug)]
pub(super) struct OperatorSocket {
    listener: UnixListener,
    path: PathBuf,
    identity: Identity,
}

/// An error while creating the socket.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SocketError {
    #[error("cannot create a socket at `{}` (`--state` names its directory)", path.display())]
    Make { path: PathBuf, source: io::Error },
    #[error(
        "all users may write to `{}` and could replace the node's socket: run `chmod o-w` on it, \
         or use another directory",
        directory.display()
    )]
    OpenDirectory { directory: PathBuf },
    #[error("`{}` already exists and is not a socket: remove it, or use another path", path.display())]
    NoSocket { path: PathBuf },
    #[error("another process listens on `{}`: is the node running already?", path.display())]
    InUse { path: PathBuf },
    #[error(
        "the path `{}` has {} bytes, but at most {PATH_BYTES_MAX} fit: name a shorter state \
         directory with `--state`",
        path.display(), path.as_os_str().len()
    )]
    TooLong { path: PathBuf },
    /// There is no temporary name for the socket.
    #[error(transparent)]
    Entropy(#[from] EntropyError),
}

/// The identity of a file, independent of its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Identity {
    device: u64,
    inode: u64,
}

/// Checks that the node can create its socket at this path: the path is short enough, and no other
/// user could replace the socket.
pub fn check_socket_path(path: &Path) -> Result<(), SocketError> {
    if path.as_os_str().len() > PATH_BYTES_MAX {
        return Err(SocketError::TooLong { path: path.to_owned() });
    }
    let directory = parent_directory(path);
    let found = match fs::metadata(directory) {
        // The node creates the directory, but not those above it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::metadata(parent_directory(directory))
        }
        found => found,
    };
    let found = found.map_err(|source| SocketError::Make { path: path.to_owned(), source })?;
    // In a sticky directory such as `/tmp`, other users cannot remove or rename the socket.
    if found.mode() & WORLD_WRITABLE != 0 && found.mode() & STICKY == 0 {
        return Err(SocketError::OpenDirectory { directory: directory.to_owned() });
    }
    Ok(())
}

impl OperatorSocket {
    /// Creates the socket, and replaces one that no process listens on.
    ///
    /// The socket is created in a directory that only this user can enter. It gets its final path
    /// after its permissions are set, so that no other user can connect at any moment.
    pub(super) fn bind(path: &Path, entropy: &dyn Entropy) -> Result<Self, SocketError> {
        let error = |source| SocketError::Make { path: path.to_owned(), source };
        check_socket_path(path)?;
        let mut directory = fs::DirBuilder::new();
        directory.recursive(true).mode(0o700).create(parent_directory(path)).map_err(error)?;
        let stale = stale(path)?;
        let preparation = Preparation::new(parent_directory(path), entropy, &error)?;
        let prepared = preparation.0.join("s");
        let listener = UnixListener::bind(&prepared).map_err(error)?;
        fs::set_permissions(&prepared, fs::Permissions::from_mode(0o600)).map_err(error)?;
        let identity = Identity::from_metadata(&fs::symlink_metadata(&prepared).map_err(error)?);
        if let Some(stale) = stale {
            preparation.move_aside(path, stale)?;
        }
        // Unlike a rename, a link fails if another process was faster.
        fs::hard_link(&prepared, path).map_err(|source| {
            if source.kind() == io::ErrorKind::AlreadyExists {
                return SocketError::InUse { path: path.to_owned() };
            }
            error(source)
        })?;
        Ok(Self { listener, path: path.to_owned(), identity })
    }
}

/// Returns the existing socket if no process listens on it, or `None` if there is none.
fn stale(path: &Path) -> Result<Option<Identity>, SocketError> {
    let error = |source| SocketError::Make { path: path.to_owned(), source };
    let found = match fs::symlink_metadata(path) {
        Ok(found) => found,
        Err(missing) if missing.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(other) => return Err(error(other)),
    };
    if !found.file_type().is_socket() {
        return Err(SocketError::NoSocket { path: path.to_owned() });
    }
    match StdUnixStream::connect(path) {
        Err(refused) if refused.kind() == io::ErrorKind::ConnectionRefused => {
            Ok(Some(Identity::from_metadata(&found)))
        }
        Err(denied) if denied.kind() == io::ErrorKind::PermissionDenied => Err(error(denied)),
        // The connection succeeded, or the queue of the other process is full.
        Ok(_) | Err(_) => Err(SocketError::InUse { path: path.to_owned() }),
    }
}

/// A directory that only this user can enter. It is removed with its content when this value is
/// dropped.
struct Preparation(PathBuf);

impl Preparation {
    fn new(
        directory: &Path,
        entropy: &dyn Entropy,
        error: &dyn Fn(io::Error) -> SocketError,
    ) -> Result<Self, SocketError> {
        let name = format!(".{:08x}", u32::from_be_bytes(draw(entropy)?));
        let path = directory.join(name);
        fs::DirBuilder::new().mode(0o700).create(&path).map_err(error)?;
        Ok(Self(path))
    }

    /// Moves the stale socket away. If another socket has replaced it in the meantime, that one is
    /// restored.
    fn move_aside(&self, path: &Path, stale: Identity) -> Result<(), SocketError> {
        let error = |source| SocketError::Make { path: path.to_owned(), source };
        let aside = self.0.join("old");
        match fs::rename(path, &aside) {
            Ok(()) => {}
            Err(gone) if gone.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(other) => return Err(error(other)),
        }
        if Identity::from_metadata(&fs::symlink_metadata(&aside).map_err(error)?) == stale {
            return Ok(());
        }
        fs::hard_link(&aside, path).map_err(error)?;
        Err(SocketError::InUse { path: path.to_owned() })
    }
}

impl Drop for Preparation {
    fn drop(&mut self) {
        // A remaining directory is harmless, because no other user can enter it.
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "a directory could not be removed");
        }
    }
}

impl Identity {
    fn from_metadata(metadata: &fs::Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

impl Listener for OperatorSocket {
    type Io = UnixStream;

    async fn accept(&mut self) -> io::Result<(UnixStream, RemoteOrigin)> {
        let (stream, _) = self.listener.accept().await?;
        let peer = stream.peer_cred()?;
        let login = peer.pid().and_then(|pid| login_uid(Some(pid)));
        Ok((stream, RemoteOrigin::Local { uid: peer.uid(), login }))
    }
}

impl Drop for OperatorSocket {
    /// Removes the file if it is still this socket.
    fn drop(&mut self) {
        // Another process may have bound a new socket at this path by now.
        let ours = fs::symlink_metadata(&self.path)
            .is_ok_and(|found| Identity::from_metadata(&found) == self.identity);
        if ours && let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "the socket could not be removed");
        }
    }
}

fn parent_directory(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        Some(_) | None => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::SystemEntropy;

    use super::*;

    fn bind(path: &Path) -> Result<OperatorSocket, SocketError> {
        OperatorSocket::bind(path, &SystemEntropy::default())
    }

    fn entries(directory: &Path) -> usize {
        fs::read_dir(directory).unwrap().count()
    }

    #[tokio::test]
    async fn socket_is_private_and_removed_on_drop() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.sock");
        let mut socket = bind(&path).unwrap();
        let found = fs::symlink_metadata(&path).unwrap();
        assert!(found.file_type().is_socket());
        assert_eq!(found.mode() & 0o7777, 0o600);
        assert_eq!(entries(directory.path()), 1, "what it was prepared in is gone");
        let _client = UnixStream::connect(&path).await.unwrap();
        let (_, origin) = socket.accept().await.unwrap();
        assert_eq!(
            origin,
            RemoteOrigin::Local { uid: rustix::process::getuid().as_raw(), login: login_uid(None) }
        );
        drop(socket);
        assert_eq!(entries(directory.path()), 0);
    }

    #[tokio::test]
    async fn a_socket_without_a_listener_is_replaced_and_one_in_use_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.sock");
        // A killed process leaves such a socket behind.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let socket = bind(&path).unwrap();
        let error = bind(&path).unwrap_err();
        assert!(matches!(error, SocketError::InUse { .. }), "{error}");
        UnixStream::connect(&path).await.unwrap();
        drop(socket);
        bind(&path).unwrap();
    }

    #[tokio::test]
    async fn non_socket_at_the_path_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.sock");
        let listening = directory.path().join("other.sock");
        let _other = std::os::unix::net::UnixListener::bind(&listening).unwrap();
        let put: [&dyn Fn(); 3] =
            [&|| fs::write(&path, "data").unwrap(), &|| fs::create_dir(&path).unwrap(), &|| {
                std::os::unix::fs::symlink(&listening, &path).unwrap();
            }];
        for put in put {
            put();
            let error = bind(&path).unwrap_err();
            assert!(matches!(error, SocketError::NoSocket { .. }), "{error}");
            assert!(path.symlink_metadata().is_ok());
            fs::remove_file(&path).or_else(|_| fs::remove_dir(&path)).unwrap();
        }
    }

    #[tokio::test]
    async fn a_directory_that_all_users_may_write_to_is_refused_unless_it_is_sticky() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.sock");
        let mode = |mode| {
            fs::set_permissions(directory.path(), fs::Permissions::from_mode(mode)).unwrap();
        };
        mode(0o777);
        let error = bind(&path).unwrap_err();
        assert!(matches!(error, SocketError::OpenDirectory { .. }), "{error}");
        mode(0o1777);
        bind(&path).unwrap();
    }

    #[tokio::test]
    async fn invalid_socket_path_is_named() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("file"), "").unwrap();
        let missing = directory.path().join("file/admin.sock");
        let error = bind(&missing).unwrap_err();
        assert!(matches!(error, SocketError::Make { .. }), "{error}");
        let long = directory.path().join("x".repeat(PATH_BYTES_MAX));
        let error = bind(&long).unwrap_err();
        assert!(error.to_string().contains("at most 90 fit"), "{error}");
    }

    #[test]
    fn concurrently_created_socket_is_restored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.sock");
        let _live = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let fails = |source| SocketError::Make { path: PathBuf::new(), source };
        let preparation =
            Preparation::new(directory.path(), &SystemEntropy::default(), &fails).unwrap();
        let another = Identity { device: 0, inode: 0 };
        let error = preparation.move_aside(&path, another).unwrap_err();
        assert!(matches!(error, SocketError::InUse { .. }), "{error}");
        StdUnixStream::connect(&path).unwrap();
    }
}

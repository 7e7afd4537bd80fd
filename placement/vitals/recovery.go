package vitals

// Precondition names a precondition of recovery. It is the label of RecoveryBlocked.
type Precondition string

// See "Recovery" in docs/operate/monitoring.md.
const (
	Token        Precondition = "token"
	TokenChange  Precondition = "token_change"
	PublicToken  Precondition = "public_token"
	ClientTLS    Precondition = "client_tls"
	PeerTLS      Precondition = "peer_tls"
	PeerList     Precondition = "peer_list"
	Admission    Precondition = "admission"
	Repair       Precondition = "repair"
	Destination  Precondition = "destination"
	RecentBackup Precondition = "recent_backup"
	Selection    Precondition = "selection"
	Clock        Precondition = "clock"
)

// Preconditions lists them all. It is read-only.
var Preconditions = []Precondition{Token, TokenChange, PublicToken, ClientTLS, PeerTLS, PeerList, Admission, Repair, Destination, RecentBackup, Selection, Clock}

// The labels of RecoverySetting.
const (
	AutoJoin    = "auto_join"
	Backups     = "backups"
	AutoRestore = "auto_restore"
	Spelling    = "spelling"
)

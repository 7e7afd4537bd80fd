// Package migration moves real etcd clusters to Latchkey and back, under their supervisors and by the manual's commands.
package migration

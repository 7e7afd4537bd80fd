// Package budget bounds the resources that clients can use on a node, and shares them fairly.
//
// A call's context names its [Client] and says whether the call is [Urgent]. A [Budget] is a weighted semaphore
// that reads both. A [Set] holds the budgets of a node.
package budget

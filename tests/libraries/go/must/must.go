// Package must ends a program at its first error.
package must

func Succeed(err error) {
	if err != nil {
		panic(err)
	}
}

func Get[T any](value T, err error) T {
	Succeed(err)
	return value
}

/* Usage: awaitstop PROGRAM
 * Waits up to 30 seconds until PROGRAM no longer runs. For tests only.
 * Wine's installer ignores Wait="yes" when it stops a service, so it would find the program in use now and then. */
#include <windows.h>

int main(int argc, char **argv)
{
	if (argc != 2)
		return 2;
	for (int tries = 0; tries < 600; tries++) {
		HANDLE file = CreateFileA(argv[1], GENERIC_WRITE, 0, NULL, OPEN_EXISTING, 0, NULL);
		if (file != INVALID_HANDLE_VALUE) {
			CloseHandle(file);
			return 0;
		}
		if (GetLastError() != ERROR_SHARING_VIOLATION)
			return 0; /* It is not installed. */
		Sleep(50);
	}
	return 1;
}
